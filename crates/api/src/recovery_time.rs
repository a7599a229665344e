//! The header `conclave-recovery-ms`, over gRPC and the AWS API.
//!
//! Each response has the node's *recovery time*, and a client sends the highest value that it has
//! seen. A node with a lower value belongs to an old group, and refuses before it reads the request.
//! The client's value changes nothing on the node, because any client could invent a value.

use axum::response::Response;
use conclave_proto::RECOVERY_HEADER;
use http::{HeaderMap, HeaderName};

use crate::error::{RequestError, invalid, unavailable};

static HEADER_NAME: HeaderName = HeaderName::from_static(RECOVERY_HEADER);

/// Marks the refusal of a node that is older than its client.
#[derive(Clone)]
pub struct OldGroup;

/// Refuses a client that has seen a later recovery than `own_ms`.
pub fn check_recovery_time(headers: &HeaderMap, own_ms: u64) -> Result<(), RequestError> {
    for value in headers.get_all(&HEADER_NAME) {
        let seen_ms = value.to_str().ok().and_then(|text| text.parse::<u64>().ok());
        let seen_ms =
            seen_ms.ok_or_else(|| invalid("conclave-recovery-ms takes whole milliseconds"))?;
        if seen_ms > own_ms {
            return Err(unavailable(format!(
                "this node belongs to an old group: the client has seen the recovery time \
                 {seen_ms}, and this node has {own_ms}. Nothing was done; retry on a node of the \
                 promoted or recovered group"
            )));
        }
    }
    Ok(())
}

/// Adds the header to a response.
pub fn with_recovery_time(
    mut response: Response,
    refusal: Option<OldGroup>,
    own_ms: u64,
) -> Response {
    response.headers_mut().insert(&HEADER_NAME, own_ms.into());
    if let Some(refusal) = refusal {
        response.extensions_mut().insert(refusal);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    #[test]
    fn only_a_later_or_malformed_time_is_refused() {
        let check = |values: &[&str]| {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(RECOVERY_HEADER, value.parse().unwrap());
            }
            check_recovery_time(&headers, 50).err().map(|error| error.kind)
        };
        for accepted in [&[][..], &["0"], &["50"]] {
            assert_eq!(check(accepted), None);
        }
        assert_eq!(check(&["51"]), Some(ErrorKind::Unavailable));
        assert_eq!(check(&["1", "51"]), Some(ErrorKind::Unavailable));
        for malformed in ["", "-1", "1.5", "99999999999999999999"] {
            assert_eq!(check(&[malformed]), Some(ErrorKind::InvalidArgument), "{malformed}");
        }
    }
}
