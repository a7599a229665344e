//! The rate limits of a principal and of its account.

use std::sync::atomic::Ordering;
use std::time::Instant;

use conclave_api::error::{ErrorKind, RequestError};
use conclave_proto::Exception;

use crate::node::Node;
use crate::node::throttle::{Throttle, Throttled};

/// Rejects and counts a request above the rate of the principal or of its account.
pub(crate) fn check_rate(
    node: &Node,
    throttle: &Throttle,
    principal: &str,
) -> Result<(), RequestError> {
    let taken = throttle.take_for(node.quota_holder(principal), Instant::now());
    let Err(Throttled { wait, is_by_account }) = taken else { return Ok(()) };
    let sender = if is_by_account { "account" } else { "principal" };
    node.request_counters.throttled.fetch_add(1, Ordering::Relaxed);
    let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX).max(1);
    let error = RequestError::named(
        ErrorKind::ResourceExhausted,
        Exception::Throttling.name(),
        format!(
            "too many requests of this {sender} at this node; nothing was done, retry in {wait_ms} ms"
        ),
    );
    Err(RequestError { retry_after_ms: Some(wait_ms), ..error })
}
