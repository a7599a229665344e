//! Why a request or an item of a batch has failed.

use std::fmt;

/// Enough for the cluster's errors, and far below the response limit of any client.
const MESSAGE_CHARS_MAX: usize = 512;

pub(in crate::kmip) type Result<T> = std::result::Result<T, Failure>;

/// The result reasons in use, with their codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kmip) enum Reason {
    /// Only for what certainly does not exist, because a client may create a new key in its place.
    ItemNotFound = 0x01,
    ResponseTooLarge = 0x02,
    AuthenticationNotSuccessful = 0x03,
    InvalidMessage = 0x04,
    OperationNotSupported = 0x05,
    MissingData = 0x06,
    InvalidField = 0x07,
    FeatureNotSupported = 0x08,
    CryptographicFailure = 0x0A,
    IllegalOperation = 0x0B,
    PermissionDenied = 0x0C,
    KeyFormatTypeNotSupported = 0x10,
    KeyCompressionTypeNotSupported = 0x11,
    GeneralFailure = 0x100,
}

impl Reason {
    /// `message` reaches the client and the log, so it must not quote a key, data or the value of an
    /// attribute.
    pub(in crate::kmip) fn because(self, message: impl fmt::Display) -> Failure {
        // A client's text could forge a log line, and PyKMIP cannot read other text than ASCII.
        let printable = |c: char| if c.is_ascii_graphic() || c == ' ' { c } else { '?' };
        let message = message.to_string().chars().take(MESSAGE_CHARS_MAX).map(printable).collect();
        Failure { reason: self, message }
    }
}

/// A reason with its explanation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::kmip) struct Failure {
    pub(in crate::kmip) reason: Reason,
    pub(in crate::kmip) message: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.reason, self.message)
    }
}
