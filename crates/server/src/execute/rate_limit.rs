//! The rate limit of a principal.

use std::sync::atomic::Ordering;
use std::time::Instant;

use conclave_api::error::{ErrorKind, RequestError};
use conclave_proto::Exception;

use crate::node::Node;
use crate::node::throttle::Throttle;

/// Rejects and counts a request above the principal's rate.
pub(crate) fn check_rate(
    node: &Node,
    throttle: &Throttle,
    principal: &str,
) -> Result<(), RequestError> {
    let Err(wait) = throttle.take(principal, Instant::now()) else { return Ok(()) };
    node.request_counters.throttled.fetch_add(1, Ordering::Relaxed);
    let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX).max(1);
    let error = RequestError::named(
        ErrorKind::ResourceExhausted,
        Exception::Throttling.name(),
        format!(
            "too many requests of this principal at this node; nothing was done, retry in {wait_ms} ms"
        ),
    );
    Err(RequestError { retry_after_ms: Some(wait_ms), ..error })
}
