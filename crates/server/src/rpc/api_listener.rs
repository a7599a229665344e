//! The routes of the API listener: the gRPC services, the AWS API and monitoring, all on the same
//! port.

use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request as HttpRequest, State};
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response as HttpResponse};
use axum::{Extension, Router};
use conclave_api::aws::{AgentApi, aws_router};
use conclave_api::caller::{CallMeta, caller_of};
use conclave_api::error::{ErrorKind, RequestError};
use conclave_api::grpc::KmsService;
use conclave_api::grpc::metadata::connection_of;
use conclave_api::recovery_time::OldGroup;
use conclave_aws::{Exchange, REQUEST_BYTES_MAX};
use conclave_pki::{Identity, IdentityKind, domain};
use conclave_proto::LEADER_DISTANCE_HEADER;
use conclave_proto::link::links_server::{self, LinksServer};
use conclave_proto::v1::audit_server::AuditServer;
use conclave_proto::v1::aws_server::AwsServer;
use conclave_proto::v1::backup_server::BackupServer;
use conclave_proto::v1::cluster_server::ClusterServer;
use conclave_proto::v1::drills_server::DrillsServer;
use conclave_proto::v1::standby_server::StandbyServer;
use conclave_proto::v1::{aws_server, kms_server};
use conclave_transport::{App, Connection, QuotaGroup, RemoteAddress};
use futures::FutureExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::service::{InterceptorLayer, Routes};
use tonic::{Code, Request, Status};
use tonic_health::server::HealthReporter;
use tower::{Layer, Service, ServiceExt};

use crate::backup::journal::import::IMPORT_BYTES_MAX;
use crate::certificates::check::{is_refused_client, note_expired};
use crate::certificates::gate::{admit_call, guard_stream};
use crate::execute::principal_queues::{PrincipalQueues, Turn};
use crate::execute::rate_limit::check_rate;
use crate::links::MESSAGE_BYTES_MAX;
use crate::links::callee::{Admission, admit_caller};
use crate::monitoring::routes::monitoring_router;
use crate::node::Node;
use crate::rpc::audit::AuditApi;
use crate::rpc::backup::BackupApi;
use crate::rpc::cluster::ClusterApi;
use crate::rpc::drill::DrillsApi;
use crate::rpc::key_service::NodeService;
use crate::rpc::links::{LinksApi, link_interceptor};
use crate::rpc::route_scope::check_scope;
use crate::rpc::standby::StandbyApi;
use crate::rpc::standby::recovery_time::{compare_recovery_times, serve_unless_old};

const HEALTH_INTERVAL: Duration = Duration::from_millis(200);
const HEALTH_CHECK_PATH: &str = "/grpc.health.v1.Health/Check";
const STATUS_PATH: &str = "/conclave.v1.Cluster/Status";
const UNKNOWN_PATH: &str =
    "no such path; this port serves /healthz, /readyz, /metrics, gRPC, and the AWS API at /\n";

/// The requests that a handler has begun to read, with up to 64 KiB each, or 1 MiB from a linked
/// domain. Flow control holds back the bodies of waiting requests.
pub(super) static OPEN_REQUESTS: PrincipalQueues =
    PrincipalQueues::new("open requests", 1_024, 15_360);

/// The application behind the API listener.
pub(crate) struct ApiApp {
    router: Router,
    service: Arc<NodeService>,
    node: Arc<Node>,
}

impl ApiApp {
    pub(crate) fn new(node: &Arc<Node>) -> Self {
        let service = NodeService::new(node);
        Self { router: api_router(node, Arc::clone(&service)), service, node: Arc::clone(node) }
    }

    /// Serves the gRPC service for keys, with the same queue and limits as the router's services.
    /// The router's layers would clone and box their services for each request.
    async fn call_key_service(&self, connection: Connection, request: HttpRequest) -> HttpResponse {
        let _turn = match take_turn(&self.node, &connection).await {
            Ok(turn) => turn,
            Err(refusal) => return refusal.into_response(),
        };
        let serve = |request: HttpRequest| match check_client_rate(&self.node, &connection) {
            Ok(()) => {
                KmsService(Arc::clone(&self.service)).call(request.map(tonic::body::Body::new))
            }
            Err(error) => ready(Ok(Status::from(error).into_http())).boxed(),
        };
        serve_unless_old(&self.node, request, |it| serve(it).map(IntoResponse::into_response)).await
    }
}

impl App for ApiApp {
    type Proof = Admission;

    fn router(&self) -> Router {
        self.router.clone()
    }

    async fn respond(&self, request: HttpRequest) -> Result<HttpResponse, Infallible> {
        let is_for_keys = request.uri().path().split('/').nth(1) == Some(kms_server::SERVICE_NAME);
        match request.extensions().get::<Connection>().filter(|_| is_for_keys).cloned() {
            Some(connection) => Ok(self.call_key_service(connection, request).await),
            None if request.uri().path() == HEALTH_CHECK_PATH => {
                Ok(with_leader_distance(&self.node, self.router().oneshot(request).await?))
            }
            None => self.router().oneshot(request).await,
        }
    }

    /// Operators' services and monitoring keep their connections, because these callers mean this
    /// node, whatever its state.
    fn closes_after(&self, path: &str, response: &HttpResponse) -> bool {
        must_leave(&self.node, response) && is_key_operation(path)
    }

    async fn wait_for_drain(&self) {
        self.node.gate.wait_for_end_of_grace().await;
    }

    fn is_refused(&self, peer: &Identity) -> bool {
        self.node.credentials.statuses.is_revoked(peer) || is_refused_client(&self.node, peer)
    }

    fn quota_group(&self, name: &str) -> Option<QuotaGroup> {
        self.node.quota_holder(name).group
    }

    fn on_expired_certificate(&self, peer: Identity, remote: RemoteAddress) {
        note_expired(&self.node, peer, "api", remote);
    }

    /// Signs the connection's TLS exporter with the domain's identity key, so a client can tell a
    /// real node from an attacker with the node's TLS key. Empty while the node is sealed.
    fn domain_proof(&self, exporter: &[u8; 32]) -> Vec<u8> {
        sign_domain_proof(&self.node, exporter)
    }

    /// Only a node of another domain sends a proof.
    async fn exchange_proofs(
        &self,
        stream: &mut TlsStream<TcpStream>,
        _: &Identity,
    ) -> io::Result<Option<(Admission, WaitForCancellationFutureOwned)>> {
        if stream.get_ref().1.alpn_protocol() != Some(domain::LINK_ALPN) {
            return Ok(None);
        }
        // Each call checks the proof again, so nothing has to close the connection at once.
        let never = CancellationToken::new().cancelled_owned();
        Ok(Some((admit_caller(&self.node, stream).await?, never)))
    }

    fn accepts(&self, admission: &Admission) -> bool {
        admission.as_ref().is_ok_and(|caller| caller.is_current(&self.node))
    }
}

pub(super) fn sign_domain_proof(node: &Node, exporter: &[u8; 32]) -> Vec<u8> {
    let Some(hosted) = node.hosted() else { return Vec::new() };
    match hosted.with_keyring(|keyring| Some(keyring?.identity_key().duplicate())) {
        Some(identity) => identity.sign(&domain::proof_message(exporter)),
        None => Vec::new(),
    }
}

/// Whether the client must reconnect, so that a TCP load balancer can choose another node for the
/// retry, or for the next request after the grace of a drain. An overloaded but ready node keeps its
/// connections, because handshakes would add load.
pub(super) fn must_leave(node: &Node, response: &HttpResponse) -> bool {
    let is_old = response.extensions().get::<OldGroup>().is_some();
    // Another node may reach the key store.
    let lacks_store = || node.hosted().is_some_and(|hosted| hosted.key_stores.has_just_failed());
    node.gate.is_in_grace()
        || (asks_for_retry(response)
            && (is_old || node.not_ready_reason().is_some() || lacks_store()))
}

/// Whether the response is *unavailable* or *outcome unknown*. A unary gRPC method that fails has
/// its status in the headers.
fn asks_for_retry(response: &HttpResponse) -> bool {
    let code = response.headers().get("grpc-status");
    let code = code.map(|code| Code::from_bytes(code.as_bytes()));
    matches!(code, Some(Code::Unavailable | Code::DeadlineExceeded))
        || matches!(
            response.status(),
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT
        )
}

/// Whether `path` belongs to the AWS API, or to the gRPC service for keys or for the agent.
fn is_key_operation(path: &str) -> bool {
    let service = path.split('/').nth(1);
    matches!(service, Some("" | kms_server::SERVICE_NAME | aws_server::SERVICE_NAME))
}

fn api_router(node: &Arc<Node>, service: Arc<NodeService>) -> Router {
    let (reporter, health) = tonic_health::server::health_reporter();
    node.tasks.keep_running("health service", (Arc::clone(node), reporter), report_health);
    let gate = InterceptorLayer::new(client_interceptor(node));
    let cluster = ClusterServer::new(ClusterApi(Arc::clone(node)));
    let audit = AuditServer::new(AuditApi(Arc::clone(node)));
    let backup = BackupServer::new(BackupApi(Arc::clone(node)));
    let drills = DrillsServer::new(DrillsApi(Arc::clone(node)));
    let standby = StandbyServer::new(StandbyApi(Arc::clone(node)));
    let links = LinksServer::new(LinksApi(Arc::clone(node)))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    // The agent adds some headers of the request to the body.
    let agent = AwsServer::new(AgentApi(Arc::clone(&service)));
    Routes::new(gate.layer(agent.max_decoding_message_size(2 * REQUEST_BYTES_MAX)))
        .add_service(gate.layer(cluster.max_decoding_message_size(REQUEST_BYTES_MAX)))
        .add_service(gate.layer(audit.max_decoding_message_size(REQUEST_BYTES_MAX)))
        .add_service(gate.layer(backup.max_decoding_message_size(IMPORT_BYTES_MAX)))
        .add_service(gate.layer(drills.max_decoding_message_size(REQUEST_BYTES_MAX)))
        .add_service(gate.layer(standby.max_decoding_message_size(REQUEST_BYTES_MAX)))
        .add_service(InterceptorLayer::new(link_interceptor).layer(links))
        .add_service(health.max_decoding_message_size(REQUEST_BYTES_MAX))
        .into_axum_router()
        .merge(aws_router(service))
        .merge(monitoring_router(Arc::clone(node)))
        .fallback(refuse_unknown_path)
        .layer(from_fn_with_state(Arc::clone(node), compare_recovery_times))
        .layer(from_fn_with_state(Arc::clone(node), admit_request))
}

/// gRPC reports an unknown path with the status 200, which any other client would take for success.
async fn refuse_unknown_path(request: HttpRequest) -> HttpResponse {
    if is_grpc(&request) {
        return Status::unimplemented("this node has no such service").into_http();
    }
    let (head, body) = request.into_parts();
    let exchange = Exchange::new(&head);
    match exchange.read(&head, body).await {
        Err(error) if head.method == Method::POST => {
            exchange.respond(Err(error), None).into_response()
        }
        _ => (StatusCode::NOT_FOUND, UNKNOWN_PATH).into_response(),
    }
}

fn is_grpc(request: &HttpRequest) -> bool {
    let media_type = request.headers().get(http::header::CONTENT_TYPE);
    media_type.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"))
}

/// Waits for the principal's turn. A key operation checks the certificate in its decision, and all
/// other routes pass the gate and the check of their scope.
async fn admit_request(
    State(node): State<Arc<Node>>,
    Extension(connection): Extension<Connection>,
    request: HttpRequest,
    next: Next,
) -> HttpResponse {
    let _turn = match take_turn(&node, &connection).await {
        Ok(turn) => turn,
        Err(refusal) => return refusal.into_response(),
    };
    if is_key_operation(request.uri().path()) {
        return next.run(request).await;
    }
    // Boxed to keep the future of each key operation small.
    Box::pin(pass_gate(node, connection, request, next)).await
}

async fn take_turn(node: &Node, connection: &Connection) -> Result<Turn, (StatusCode, String)> {
    let name = connection.quota_name();
    let turn = OPEN_REQUESTS.take_turn(node.quota_holder(&name)).await;
    turn.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.message))
}

async fn pass_gate(
    node: Arc<Node>,
    connection: Connection,
    request: HttpRequest,
    next: Next,
) -> HttpResponse {
    let is_link = request.uri().path().split('/').nth(1) == Some(links_server::SERVICE_NAME);
    let is_empty_status = request.uri().path() == STATUS_PATH && node.hosted().is_none();
    let (mut head, body) = request.into_parts();
    let mut admitted = admit_call(&node, &connection, !is_link && !is_empty_status).await;
    if admitted.is_ok() && connection.identity.kind() == IdentityKind::Client {
        let identify = |meta: &CallMeta| caller_of(&connection, meta);
        admitted = check_scope(&node, &mut head, &connection.quota_name(), identify).await;
    }
    let request = HttpRequest::from_parts(head, body);
    match admitted {
        Ok(()) => guard_stream(node, connection, next.run(request).await),
        Err(error) if is_grpc(&request) => Status::from(error).into_http(),
        Err(error) => {
            let status = match error.kind {
                ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
                _ => StatusCode::FORBIDDEN,
            };
            (status, error.message + "\n").into_response()
        }
    }
}

/// Applies the rate limit in front of the gRPC services.
fn client_interceptor(
    node: &Arc<Node>,
) -> impl Fn(Request<()>) -> Result<Request<()>, Status> + Clone + Send + Sync + 'static + use<> {
    let node = Arc::downgrade(node);
    move |request| {
        let Some(node) = node.upgrade() else { return Ok(request) };
        check_client_rate(&node, &connection_of(&request)?)?;
        Ok(request)
    }
}

fn check_client_rate(node: &Node, connection: &Connection) -> Result<(), RequestError> {
    match connection.identity.kind() {
        IdentityKind::Client => {
            check_rate(node, &node.throttles.requests, &connection.quota_name())
        }
        // Nodes are not principals, and may only read the status here.
        IdentityKind::Node => Ok(()),
    }
}

/// Tells a client what forwarding costs here, so that the client can choose the fastest node.
fn with_leader_distance(node: &Node, mut response: HttpResponse) -> HttpResponse {
    if let Some(round_trip) = node.hosted().and_then(|it| it.replica.round_trip_to_leader()) {
        let micros = u64::try_from(round_trip.as_micros()).unwrap_or(u64::MAX);
        response.headers_mut().insert(LEADER_DISTANCE_HEADER, micros.into());
    }
    response
}

/// Updates the gRPC health service. The server ("") is always serving, and `conclave.v1.Kms`
/// follows `/readyz`. Reports only changes, because each report goes to every watching client.
async fn report_health((node, reporter): (Arc<Node>, HealthReporter)) {
    let mut reported = None;
    loop {
        let is_ready = node.not_ready_reason().is_none();
        if reported.replace(is_ready) != Some(is_ready) {
            match is_ready {
                true => reporter.set_serving::<KmsService<NodeService>>().await,
                false => reporter.set_not_serving::<KmsService<NodeService>>().await,
            }
        }
        tokio::time::sleep(HEALTH_INTERVAL).await;
    }
}
