//! The node behind the protocols of `conclave_api`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_api::caller::CallMeta;
use conclave_api::error::{RequestError, unavailable};
use conclave_api::grpc::SessionCall;
use conclave_api::{ExecutedRequest, KeyService};
use conclave_crypto::Secret;
use conclave_kms::identity::{HiddenCause, MissingKey};
use conclave_kms::{
    AccessKeyId, Action, Caller, DecideError, Request, RequestContext, find_access_key,
};
use conclave_replica::Arrival;
use conclave_transport::RemoteAddress;

use crate::certificates::inventory::flush_uses;
use crate::certificates::revoke::revoke_certificate;
use crate::execute::decide::{look_up, look_up_now};
use crate::execute::principal_queues::{PrincipalQueues, Turn};
use crate::execute::rate_limit::check_rate;
use crate::execute::refresh::refresh_records;
use crate::execute::request::{execute_arrived_request, execute_request};
use crate::hosted::records::OrOmit;
use crate::issuers::logins::seek_keys;
use crate::node::Node;
use crate::node::refusal_log::RefusedCall;

/// The messages of open batches. A principal gets as much memory as for its single requests.
static BATCH_KIB: PrincipalQueues = PrincipalQueues::new("KiB of batches", 65_536, 0);
/// The items that batches run at once. Whole batches wait here, so that their items never fill the
/// queue of txns, which the principal's single requests need too.
static BATCH_ITEMS: PrincipalQueues = PrincipalQueues::new("places for batch items", 1_024, 15_360);

pub(crate) struct NodeService {
    pub(super) node: Arc<Node>,
}

impl NodeService {
    pub(crate) fn new(node: &Arc<Node>) -> Arc<Self> {
        Arc::new(Self { node: Arc::clone(node) })
    }

    /// Refuses a session that has ended, and counts the refusal for the audit log.
    pub(super) async fn require_live(&self, call: &SessionCall) -> Result<(), RequestError> {
        let Some(reason) = call.find_end(self).await? else { return Ok(()) };
        let caller = call.caller(&CallMeta::unknown());
        let group = self.node.require_hosted()?.accounts.holder_of(&caller).group;
        let refused = RefusedCall::by(caller, reason.clone(), group);
        self.node.refusal_log.count(refused, Instant::now());
        Err(reason.into())
    }

    /// A caller with a node's certificate gets the low rate limit of unsealing.
    fn limit_node_certificates(&self, caller: &Caller) -> Result<(), RequestError> {
        if caller.certificate.as_ref().is_some_and(|identity| identity.node().is_some()) {
            check_rate(&self.node, &self.node.throttles.unseal, &caller.principal)?;
        }
        Ok(())
    }
}

impl KeyService for NodeService {
    type Turn = Turn;

    fn admit(&self, principal: &str) -> Result<(), RequestError> {
        check_rate(&self.node, &self.node.throttles.requests, principal)
    }

    fn admit_stranger(&self, name: &str) -> Result<(), RequestError> {
        check_rate(&self.node, &self.node.throttles.untrusted_tokens, name)
    }

    async fn execute(
        &self,
        caller: &Caller,
        age: Duration,
        request: Request,
    ) -> Result<ExecutedRequest, RequestError> {
        let node = &self.node;
        self.limit_node_certificates(caller)?;
        // The rare requests are boxed to keep the future of each key operation small.
        match request.action() {
            Action::RevokeCertificate => {
                Box::pin(revoke_certificate(node, caller, age, request)).await
            }
            Action::ListCertificates => {
                Box::pin(list_certificates(node, caller, age, request)).await
            }
            _ => execute_request(node, caller, age, request).await,
        }
    }

    async fn execute_joined(
        &self,
        caller: &Caller,
        age: Duration,
        request: Request,
        is_last: bool,
    ) -> Result<ExecutedRequest, RequestError> {
        self.limit_node_certificates(caller)?;
        let arrival = if is_last { Arrival::LastJoined } else { Arrival::Joined };
        execute_arrived_request(&self.node, caller, age, request, arrival).await
    }

    async fn reserve_batch_bytes(
        &self,
        principal: &str,
        bytes: usize,
    ) -> Result<Turn, RequestError> {
        BATCH_KIB.take_turns(self.node.quota_holder(principal), bytes.div_ceil(1_024)).await
    }

    async fn take_batch_turn(&self, principal: &str, items: usize) -> Result<Turn, RequestError> {
        BATCH_ITEMS.take_turns(self.node.quota_holder(principal), items).await
    }

    fn find_access_key(&self, id: AccessKeyId) -> Result<Option<(String, Secret)>, RequestError> {
        look_up(&*self.node.require_hosted()?, |ctx| find_access_key(ctx, id))
    }

    async fn refresh_records(&self) -> Result<(), RequestError> {
        refresh_records(&self.node).await
    }

    async fn seek_keys(&self, missing: &[MissingKey]) -> Result<(), RequestError> {
        let hosted = self.node.require_hosted()?;
        seek_keys(&hosted, missing).await
    }

    fn look_up<T>(
        &self,
        lookup: impl FnMut(&mut RequestContext<'_>) -> Result<T, DecideError>,
    ) -> Result<T, RequestError> {
        look_up_now(&*self.node.require_hosted()?, lookup)
    }

    fn count_unauthenticated(&self) {
        self.node.request_counters.unauthenticated.fetch_add(1, Ordering::Relaxed);
    }

    fn log_refusal(&self, remote: RemoteAddress, cause: HiddenCause) {
        self.node.cause_log.write(remote, cause);
    }

    fn domain_name(&self) -> Result<String, RequestError> {
        Ok(self.node.require_hosted()?.domain_name())
    }

    fn now_ms(&self) -> Result<u64, RequestError> {
        let now_ms = self.node.hosted().and_then(|hosted| hosted.replica.now_ms());
        now_ms.ok_or_else(|| unavailable("cluster time is not known yet; retry"))
    }

    fn recovery_ms(&self) -> u64 {
        self.node.hosted().map_or(0, |hosted| hosted.recovery_ms().or_omit())
    }
}

/// The list has the uses that this node has seen, and `doctor` soon agrees with the list.
async fn list_certificates(
    node: &Arc<Node>,
    caller: &Caller,
    age: Duration,
    request: Request,
) -> Result<ExecutedRequest, RequestError> {
    flush_uses(node).await;
    let executed = execute_request(node, caller, age, request).await?;
    node.certificate_log.wants_scan.store(true, Ordering::Relaxed);
    Ok(executed)
}
