//! The responses of all operations, as protocol messages.
//!
//! Secrets leave the crate only in responses. The messages cannot wipe themselves, but the
//! allocator overwrites all freed memory.

use conclave_proto::v1;

/// A response was converted to the message of a different operation. The cause is a bug in the API
/// layer, never the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("wrong response type, expected {wanted}")]
pub struct WrongResponse {
    /// The name of the expected message.
    pub wanted: &'static str,
}

macro_rules! responses {
    ($($name:ident $method:ident $request:ident $message:ident;)*) => {
        /// The response to a request.
        #[derive(Debug)]
        #[allow(missing_docs, reason = "each variant answers the operation of its name")]
        pub enum Response {
            $($name(v1::$message),)*
            RotateDomainKey(v1::RotateDomainKeyResponse),
            Done,
        }

        $(convert! { $name $message })*
        convert! { RotateDomainKey RotateDomainKeyResponse }
    };
}

macro_rules! convert {
    ($name:ident $message:ident) => {
        impl From<v1::$message> for Response {
            fn from(message: v1::$message) -> Self {
                Self::$name(message)
            }
        }

        impl TryFrom<Response> for v1::$message {
            type Error = WrongResponse;

            fn try_from(response: Response) -> Result<Self, WrongResponse> {
                match response {
                    Response::$name(message) => Ok(message),
                    _ => Err(WrongResponse { wanted: stringify!($message) }),
                }
            }
        }
    };
}
conclave_proto::operations!(responses);
