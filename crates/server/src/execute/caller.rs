//! Who sends a request, and whether the sender stays within its rate limit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_kms::Caller;
use conclave_kms::params::RequestId;
use conclave_transport::Connection;

use crate::error::{ErrorKind, RequestError};
use crate::node::Node;
use crate::node::throttle::Throttle;

/// The identity and the age of a call, as sent by the client.
#[derive(Clone, Debug)]
pub(crate) struct CallMeta {
    pub(crate) request_id: RequestId,
    /// The time since the first attempt. Zero for the first attempt.
    pub(crate) age: Duration,
    pub(crate) user_agent: Option<Arc<str>>,
}

impl CallMeta {
    /// The request id, if this attempt is a retry.
    pub(crate) fn retry_of(&self) -> Option<RequestId> {
        (!self.age.is_zero()).then(|| self.request_id.clone())
    }
}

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
        "ThrottlingException",
        format!(
            "too many requests of this principal at this node; nothing was done, retry in {wait_ms} ms"
        ),
    );
    Err(RequestError { retry_after_ms: Some(wait_ms), ..error })
}

/// Describes the caller for decisions and audit entries.
pub(crate) fn caller_of(connection: &Connection, meta: &CallMeta) -> Caller {
    Caller {
        principal: connection.identity.name().to_owned(),
        certificate_serial: connection.identity.serial().to_owned(),
        certificate: Some(Arc::clone(&connection.identity)),
        access_key_id: None,
        source_address: connection.remote.to_string(),
        proxy_address: connection.remote.proxy,
        user_agent: meta.user_agent.clone(),
        request_id: meta.request_id.clone(),
        retry_of: meta.retry_of(),
    }
}
