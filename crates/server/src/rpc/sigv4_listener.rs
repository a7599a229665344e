//! The SigV4 listener: the AWS API for clients with an access key instead of a certificate.
//!
//! Anybody can connect. So the listener has no other route, and a request without a valid signature
//! learns nothing about the cluster and writes no audit entry. A summary of such requests is
//! audited once a minute.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::{Request as HttpRequest, State};
use axum::http::request::Parts;
use axum::response::Response as HttpResponse;
use axum::{Extension, Router};
use conclave_aws::sigv4::Signature;
use conclave_aws::{AwsError, Exchange};
use conclave_kms::{AccessKeyId, Caller, find_access_key};
use conclave_proto::v1::AwsRequest;
use conclave_transport::{AnonymousConnection, App};
use tokio::sync::Mutex;

use crate::error::{RequestError, unavailable};
use crate::execute::caller::{CallMeta, check_rate};
use crate::execute::commit::{COMMIT_TIMEOUT, read_barrier};
use crate::execute::decide::look_up;
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::rpc::api_listener::must_leave;
use crate::rpc::aws::{execute_aws_request, respond};
use crate::rpc::standby::recovery_time::{OldGroup, check_recovery_time, with_recovery_time};

/// The shortest time between two read barriers for failed signatures. A barrier costs a Raft
/// round, and strangers can cause barriers.
const BARRIER_INTERVAL: Duration = Duration::from_millis(100);

/// The application behind the SigV4 listener.
pub(crate) struct Sigv4App {
    router: Router,
    node: Arc<Node>,
}

impl Sigv4App {
    pub(crate) fn new(node: &Arc<Node>) -> Self {
        let verifier = Verifier { node: Arc::clone(node), last_barrier: Mutex::default() };
        let router = Router::new().fallback(handle_request).with_state(Arc::new(verifier));
        Self { router, node: Arc::clone(node) }
    }
}

impl App for Sigv4App {
    type Proof = ();

    fn router(&self) -> Router {
        self.router.clone()
    }

    fn closes_after(&self, _: &str, response: &HttpResponse) -> bool {
        must_leave(&self.node, response)
    }

    async fn wait_for_drain(&self) {
        self.node.gate.wait_for_end_of_grace().await;
    }
}

async fn handle_request(
    State(verifier): State<Arc<Verifier>>,
    Extension(connection): Extension<AnonymousConnection>,
    request: HttpRequest,
) -> HttpResponse {
    let (head, body) = request.into_parts();
    let exchange = Exchange::new(&head);
    let authenticated = async {
        let request = exchange.read(&head, body).await?;
        verifier.authenticate(&head, &request).await.map(|signer| (request, signer))
    };
    let node = &verifier.node;
    let (request, (principal, access_key_id)) = match authenticated.await {
        Ok(authenticated) => authenticated,
        Err(error) => {
            if error.status.is_client_error() {
                node.request_counters.unauthenticated.fetch_add(1, Ordering::Relaxed);
            }
            return exchange.respond(Err(error), None).map(Body::new);
        }
    };
    connection.mark_authenticated(&principal);
    let recovery_ms = node.hosted().map_or(0, |hosted| hosted.recovery_ms());
    if let Err(error) = check_recovery_time(&head.headers, recovery_ms) {
        return with_recovery_time(respond(&exchange, Err(error)), Some(OldGroup), recovery_ms);
    }
    let executed = async {
        check_rate(node, &node.throttle, &principal)?;
        let meta = CallMeta::of_sdk(&exchange, &request)?;
        let caller = Caller {
            principal,
            certificate_serial: String::new(),
            certificate: None,
            access_key_id: Some(access_key_id),
            source_address: connection.remote.to_string(),
            proxy_address: connection.remote.proxy,
            user_agent: meta.user_agent.clone(),
            request_id: meta.request_id.clone(),
            retry_of: meta.retry_of(),
        };
        execute_aws_request(node, &caller, &meta, request).await
    };
    with_recovery_time(respond(&exchange, executed.await), None, recovery_ms)
}

struct Verifier {
    node: Arc<Node>,
    /// The start of the newest read barrier, and whether the barrier has succeeded.
    last_barrier: Mutex<Option<(Instant, bool)>>,
}

impl Verifier {
    /// Returns the principal and the access key that have signed the request.
    async fn authenticate(
        &self,
        head: &Parts,
        request: &AwsRequest,
    ) -> Result<(String, AccessKeyId), AwsError> {
        let signature = Signature::parse(head, &request.body)?;
        let hosted = self.node.require_hosted().map_err(hide_reason)?;
        let mut signer = find_signer(&hosted, &signature).map_err(hide_reason)?;
        if signer.is_none() {
            // The access key may be newer than this node's records. A wrong signature takes the
            // same path, so the delay does not reveal whether the key exists.
            self.refresh_records(&hosted).await.map_err(hide_reason)?;
            signer = find_signer(&hosted, &signature).map_err(hide_reason)?;
        }
        let signer = signer.ok_or_else(AwsError::unrecognized_client)?;
        let now_ms = hosted.replica.now_ms();
        let now_ms = now_ms.ok_or_else(|| unavailable("cluster time is not known yet; retry"))?;
        signature.check_scope(request, now_ms)?;
        Ok(signer)
    }

    /// Waits for a read barrier that begins after this call. All waiting requests share a barrier.
    async fn refresh_records(&self, hosted: &HostedDomain) -> Result<(), RequestError> {
        let arrived = Instant::now();
        let mut last = self.last_barrier.lock().await;
        match *last {
            Some((began, true)) if began >= arrived => return Ok(()),
            _ => drop(self.node.require_quorum()?),
        }
        if let Some((began, _)) = *last {
            tokio::time::sleep_until((began + BARRIER_INTERVAL).into()).await;
        }
        // Note the start first, because a client can cancel its request during the barrier.
        let began = Instant::now();
        *last = Some((began, false));
        read_barrier(hosted, began + COMMIT_TIMEOUT).await?;
        *last = Some((began, true));
        Ok(())
    }
}

fn find_signer(
    hosted: &HostedDomain,
    signature: &Signature<'_>,
) -> Result<Option<(String, AccessKeyId)>, RequestError> {
    let id = AccessKeyId::parse(signature.access_key_id);
    let found = look_up(hosted, |ctx| id.map_or(Ok(None), |id| find_access_key(ctx, id)))?;
    let (principal, secret) = found.unzip();
    let is_valid = signature.is_valid(secret.as_ref());
    Ok(principal.zip(id).filter(|_| is_valid))
}

/// Strangers must not learn whether a node is sealed, empty or cut off.
fn hide_reason(_: RequestError) -> RequestError {
    unavailable("this node cannot verify signatures now; retry on another node")
}
