//! The header `conclave-recovery-ms`, over gRPC and the AWS API.
//!
//! Each response has the node's *recovery time*, and a client sends the highest value that it has
//! seen. A node with a lower value belongs to an old group, and refuses before it reads the request.
//! The client's value changes nothing on the node, because any client could invent a value.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use conclave_aws::Exchange;
use conclave_client::RECOVERY_HEADER;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use tonic::Status;

use crate::error::{RequestError, invalid, unavailable};
use crate::node::Node;

/// Operators must be able to wipe the keys of an old node.
const SEAL_PATH: &str = "/conclave.v1.Cluster/Seal";

/// Marks the refusal of a node that is older than its client.
#[derive(Clone)]
pub(in crate::rpc) struct OldGroup;

/// The middleware of the API listener.
pub(in crate::rpc) async fn compare_recovery_times(
    State(node): State<Arc<Node>>,
    request: Request,
    next: Next,
) -> Response {
    let own_ms = node.hosted().map(|hosted| hosted.recovery_ms());
    let Some(own_ms) = own_ms.filter(|_| request.uri().path() != SEAL_PATH) else {
        return next.run(request).await;
    };
    let Err(error) = check_recovery_time(request.headers(), own_ms) else {
        return with_recovery_time(next.run(request).await, None, own_ms);
    };
    let (head, _) = request.into_parts();
    let media_type = head.headers.get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    let refusal = match media_type.starts_with(b"application/grpc") {
        true => Status::from(error).into_http(),
        false => Exchange::new(&head).respond(Err(error.into()), None).map(Body::new),
    };
    with_recovery_time(refusal, Some(OldGroup), own_ms)
}

/// Refuses a client that has seen a later recovery than `own_ms`.
pub(in crate::rpc) fn check_recovery_time(
    headers: &HeaderMap,
    own_ms: u64,
) -> Result<(), RequestError> {
    for value in headers.get_all(RECOVERY_HEADER) {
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

pub(in crate::rpc) fn with_recovery_time(
    mut response: Response,
    refusal: Option<OldGroup>,
    own_ms: u64,
) -> Response {
    response.headers_mut().insert(RECOVERY_HEADER, own_ms.into());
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
