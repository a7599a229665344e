//! The inputs of a decision: state, keys, time, entropy and the caller.
//!
//! The server builds a context for each *decision*: one call of `decide`, which turns a request
//! into a transaction and a reply. A *domain* is one Raft group with its records.

use std::net::SocketAddr;
use std::sync::Arc;

use conclave_audit::parameters::PROXY_ADDRESS;
use conclave_crypto::Entropy;
use conclave_pki::Identity;
use conclave_proto::{CallerReason, audit};
use conclave_seal::Keyring;
use conclave_store::View;

use super::cache::Cache;
use crate::model::access_key::AccessKeyId;
use crate::model::account::Account;
use crate::model::identity::session::Session;
use crate::model::key_ref::DomainInfo;
use crate::params::RequestId;

/// All inputs of a decision except the request.
pub struct RequestContext<'a> {
    /// The records that this node has applied. The view may be stale: the transaction commits only
    /// if the records read are still unchanged.
    pub view: &'a dyn View,
    /// Encrypts and decrypts records and audit entries.
    pub keyring: &'a Keyring,
    /// Decoded records of the domain.
    pub cache: &'a Cache,
    /// For nonces, key material and salts.
    pub entropy: &'a mut dyn Entropy,
    /// The node's estimate of cluster time, the lower median of the voters' clocks.
    pub now_ms: u64,
    /// The node's name, for the audit entry.
    pub node: &'a str,
    /// The region in the node's certificate.
    pub region: &'a str,
    /// The region in the node's member record, if it differs from `region`. Either may be empty. A
    /// Deny applies under both regions, and an Allow only under `region`.
    pub member_region: Option<&'a str>,
    /// The region and account parts of the first account's ARNs.
    pub domain: &'a DomainInfo,
    /// The key quota of all accounts together. Keys pending deletion count too.
    pub keys_max: u32,
    /// The sender of the request.
    pub caller: &'a Caller,
}

/// The sender of a request, as authenticated by the listener.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The name in the client certificate, the owner of the access key, or the name of a subject.
    pub principal: String,
    /// The serial number of the client certificate, in lower-case hex. Empty with an access key.
    pub certificate_serial: String,
    /// The verified certificate of the connection. `None` with an access key.
    pub certificate: Option<Arc<Identity>>,
    /// The access key that has signed the request. The decision checks that the key still exists.
    pub access_key_id: Option<AccessKeyId>,
    /// The temporary credentials of the request. The decision checks that they have not ended.
    pub session: Option<Arc<Session>>,
    /// The client's `host:port`.
    pub source_address: String,
    /// The load balancer that has reported `source_address`.
    pub proxy_address: Option<SocketAddr>,
    /// The client's header `User-Agent`, which nothing verifies.
    pub user_agent: Option<Arc<str>>,
    /// The client's header `conclave-reason`, which nothing verifies either.
    pub reason: Option<CallerReason>,
    /// Chosen by the client and unchanged in retries. The node generates a missing id.
    pub request_id: RequestId,
    /// For a retry, the request id of the earlier attempt.
    pub retry_of: Option<RequestId>,
}

impl Caller {
    /// The caller for a node's own actions.
    pub fn node(name: &str) -> Self {
        Self {
            principal: format!("node/{name}"),
            certificate_serial: String::new(),
            certificate: None,
            access_key_id: None,
            session: None,
            source_address: String::new(),
            proxy_address: None,
            user_agent: None,
            reason: None,
            request_id: RequestId::random(),
            retry_of: None,
        }
    }

    /// Equal for all attempts of a request. One subject can hold roles of several accounts, so the
    /// name includes a further account. No other name begins with 12 digits and a slash.
    pub(crate) fn idempotency_key(&self, keyring: &Keyring, account: Account) -> [u8; 32] {
        let request_id = self.request_id.as_str();
        match account {
            Account::First => keyring.idempotency_key(&self.principal, request_id),
            Account::Further(id) => {
                keyring.idempotency_key(&format!("{id}/{}", self.principal), request_id)
            }
        }
    }

    /// The audit parameter `ProxyAddress`. A parameter needs no feature level, unlike a new field.
    pub fn proxy_parameter(&self) -> Option<audit::Pair> {
        let value = self.proxy_address?.to_string();
        Some(audit::Pair { name: PROXY_ADDRESS.to_owned(), value })
    }

    /// Starts an audit entry for `action`, without resources and outcome. `now_ms` is Unix time.
    pub fn new_audit_entry(
        &self,
        action: &str,
        (node, region): (&str, &str),
        now_ms: u64,
    ) -> audit::Entry {
        audit::Entry {
            time_ms: now_ms,
            request_id: self.request_id.as_str().to_owned(),
            retry_of: self.retry_of.as_ref().map_or("", |id| id.as_str()).to_owned(),
            principal: self.principal.clone(),
            certificate_serial: self.certificate_serial.clone(),
            access_key_id: self.access_key_id.map(|id| id.to_string()).unwrap_or_default(),
            source_address: self.source_address.clone(),
            node: node.to_owned(),
            region: region.to_owned(),
            action: action.to_owned(),
            ..audit::Entry::default()
        }
    }
}
