//! The node, as a protocol sees it.

use std::time::Duration;

use conclave_crypto::Secret;
use conclave_kms::identity::{HiddenCause, MissingKey};
use conclave_kms::{AccessKeyId, Caller, DecideError, Request, RequestContext, Response};
use conclave_store::Revision;
use conclave_transport::RemoteAddress;

use crate::error::RequestError;

/// Executes checked requests. The implementations are a node, and a domain in memory for tests.
pub trait KeyService: Send + Sync + 'static {
    /// A place in a queue of a principal, released on drop.
    type Turn: Send;

    /// Counts a request towards the rate limit of `principal`, and refuses a request above it.
    fn admit(&self, principal: &str) -> Result<(), RequestError>;

    /// Like [`Self::admit`], with the far lower limit for genuine tokens that no trust covers.
    fn admit_stranger(&self, name: &str) -> Result<(), RequestError>;

    /// Authorizes, performs and audits a request. `age` is the time since the first attempt.
    fn execute(
        &self,
        caller: &Caller,
        age: Duration,
        request: Request,
    ) -> impl Future<Output = Result<ExecutedRequest, RequestError>> + Send;

    /// Like [`Self::execute`], for a joined call. The last call of a message starts the commit of all.
    fn execute_joined(
        &self,
        caller: &Caller,
        age: Duration,
        request: Request,
        _is_last: bool,
    ) -> impl Future<Output = Result<ExecutedRequest, RequestError>> + Send {
        self.execute(caller, age, request)
    }

    /// Counts the message of a batch towards the memory of `principal`. Refuses instead of waiting,
    /// because an unread message would block the other calls of its connection.
    fn reserve_batch_bytes(
        &self,
        principal: &str,
        bytes: usize,
    ) -> impl Future<Output = Result<Self::Turn, RequestError>> + Send;

    /// Waits until a batch of `principal` may run so many items at once.
    fn take_batch_turn(
        &self,
        principal: &str,
        items: usize,
    ) -> impl Future<Output = Result<Self::Turn, RequestError>> + Send;

    /// The owner and the secret of an access key, from possibly stale records. [`Self::execute`]
    /// checks again that the key exists.
    fn find_access_key(&self, id: AccessKeyId) -> Result<Option<(String, Secret)>, RequestError>;

    /// Runs a lookup of `conclave_kms` over possibly stale records, at the cluster time.
    fn look_up<T>(
        &self,
        lookup: impl FnMut(&mut RequestContext<'_>) -> Result<T, DecideError>,
    ) -> Result<T, RequestError>;

    /// Waits until the records have every change from before this call. Strangers may cause calls.
    fn refresh_records(&self) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Counts a token for these issuers, and waits for a new fetch of the keys of those that are
    /// followed. Strangers may cause calls.
    fn seek_keys(
        &self,
        missing: &[MissingKey],
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Counts a request without valid credentials, which has no audit entry of its own.
    fn count_unauthenticated(&self);

    /// Writes the cause of a refusal to the node's log, at a limited rate for each kind.
    fn log_refusal(&self, remote: RemoteAddress, cause: HiddenCause);

    /// The name of the domain, which AWS clients call the region.
    fn domain_name(&self) -> Result<String, RequestError>;

    /// The cluster time, in Unix milliseconds.
    fn now_ms(&self) -> Result<u64, RequestError>;

    /// The [recovery time](crate::recovery_time) of the domain.
    fn recovery_ms(&self) -> u64;
}

/// The response to a request, with its position in the Raft log.
#[derive(Debug)]
pub struct ExecutedRequest {
    /// The result, whose audit entry is committed.
    pub response: Response,
    /// The name of the domain.
    pub domain: String,
    /// The position of the audit entry.
    pub revision: Revision,
    /// Whether the response has waited in vain for the key journal to save the change.
    pub is_unsaved: bool,
}
