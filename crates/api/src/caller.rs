//! The sender of a request.

use std::sync::Arc;
use std::time::Duration;

use conclave_kms::Caller;
use conclave_kms::identity::Session;
use conclave_kms::params::RequestId;
use conclave_proto::{CallerReason, REASON_HEADER};
use conclave_transport::{Connection, RemoteAddress};

use crate::error::{RequestError, invalid};

/// The identity and the age of a call, as sent by the client.
#[derive(Clone, Debug)]
pub struct CallMeta {
    /// Constant across retries.
    pub request_id: RequestId,
    /// The time since the first attempt. Zero for the first attempt.
    pub age: Duration,
    /// The header `User-Agent`, which nothing verifies.
    pub user_agent: Option<Arc<str>>,
    /// The header `conclave-reason`.
    pub reason: Option<CallerReason>,
}

impl CallMeta {
    /// For a call whose headers are not read.
    pub fn unknown() -> Self {
        Self {
            request_id: RequestId::random(),
            age: Duration::ZERO,
            user_agent: None,
            reason: None,
        }
    }

    /// The request id, if this attempt is a retry.
    pub fn retry_of(&self) -> Option<RequestId> {
        (!self.age.is_zero()).then(|| self.request_id.clone())
    }
}

/// Parses the header with the caller's reason. An empty header counts as none.
pub(crate) fn parse_reason(header: &[u8]) -> Result<Option<CallerReason>, RequestError> {
    let reason = (!header.is_empty()).then(|| CallerReason::parse(header)).transpose();
    reason.map_err(|error| invalid(format!("{REASON_HEADER}: {error}")))
}

/// Describes the caller for decisions and audit entries.
pub fn caller_of(connection: &Connection, meta: &CallMeta) -> Caller {
    Caller {
        principal: connection.identity.name().to_owned(),
        certificate_serial: connection.identity.serial().to_owned(),
        certificate: Some(Arc::clone(&connection.identity)),
        access_key_id: None,
        session: None,
        source_address: connection.remote_text().to_owned(),
        proxy_address: connection.remote.proxy,
        user_agent: meta.user_agent.clone(),
        reason: meta.reason.clone(),
        request_id: meta.request_id.clone(),
        retry_of: meta.retry_of(),
    }
}

/// Describes a caller with temporary credentials.
pub(crate) fn session_caller(
    session: Arc<Session>,
    remote: RemoteAddress,
    meta: &CallMeta,
) -> Caller {
    let caller = named_caller(session.principal(), remote, meta);
    Caller { session: Some(session), ..caller }
}

/// Describes a caller, without its credential.
pub(crate) fn named_caller(principal: String, remote: RemoteAddress, meta: &CallMeta) -> Caller {
    Caller {
        principal,
        certificate_serial: String::new(),
        certificate: None,
        access_key_id: None,
        session: None,
        source_address: remote.to_string(),
        proxy_address: remote.proxy,
        user_agent: meta.user_agent.clone(),
        reason: meta.reason.clone(),
        request_id: meta.request_id.clone(),
        retry_of: meta.retry_of(),
    }
}
