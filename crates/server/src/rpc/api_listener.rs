//! The routes of the API listener: three gRPC services, the AWS API and monitoring, all on the same
//! port.

use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::Router;
use conclave_pki::{IdentityKind, domain};
use conclave_proto::v1::audit_server::AuditServer;
use conclave_proto::v1::cluster_server::ClusterServer;
use conclave_transport::App;
use tonic::service::{InterceptorLayer, Routes};
use tonic::{Request, Status};
use tonic_health::server::HealthReporter;
use tower::Layer;

use crate::execute::caller::check_rate;
use crate::monitoring::routes::monitoring_router;
use crate::node::Node;
use crate::rpc::audit::AuditApi;
use crate::rpc::aws::aws_router;
use crate::rpc::cluster::ClusterApi;
use crate::rpc::codec::REQUEST_BYTES_MAX;
use crate::rpc::kms::KmsService;
use crate::rpc::metadata::connection_of;

const HEALTH_INTERVAL: Duration = Duration::from_millis(200);

/// The application behind the API listener.
pub(crate) struct ApiApp {
    router: Router,
    node: Arc<Node>,
}

impl ApiApp {
    pub(crate) fn new(node: &Arc<Node>) -> Self {
        Self { router: api_router(node), node: Arc::clone(node) }
    }
}

impl App for ApiApp {
    type Proof = ();

    fn router(&self) -> Router {
        self.router.clone()
    }

    /// Signs the connection's TLS exporter with the domain's identity key, so a client can tell a
    /// real node from a thief of the node's TLS key. Empty while the node is sealed.
    fn domain_proof(&self, exporter: &[u8; 32]) -> Vec<u8> {
        let Some(hosted) = self.node.hosted() else { return Vec::new() };
        match hosted.with_keyring(|keyring| Some(keyring?.identity_key().duplicate())) {
            Some(identity) => identity.sign(&domain::proof_message(exporter)),
            None => Vec::new(),
        }
    }
}

fn api_router(node: &Arc<Node>) -> Router {
    let (reporter, health) = tonic_health::server::health_reporter();
    tokio::spawn(report_health(Arc::downgrade(node), reporter));
    let gate = InterceptorLayer::new(client_interceptor(node));
    let kms = KmsService(Arc::clone(node));
    let cluster = ClusterServer::new(ClusterApi(Arc::clone(node)));
    let audit = AuditServer::new(AuditApi(Arc::clone(node)));
    Routes::new(gate.layer(kms))
        .add_service(gate.layer(cluster.max_decoding_message_size(REQUEST_BYTES_MAX)))
        .add_service(gate.layer(audit.max_decoding_message_size(REQUEST_BYTES_MAX)))
        .add_service(health.max_decoding_message_size(REQUEST_BYTES_MAX))
        .into_axum_router()
        .merge(aws_router(Arc::clone(node)))
        .merge(monitoring_router(Arc::clone(node)))
}

/// Applies the rate limit in front of the gRPC services.
fn client_interceptor(
    node: &Arc<Node>,
) -> impl Fn(Request<()>) -> Result<Request<()>, Status> + Clone + Send + Sync + 'static + use<> {
    let node = Arc::downgrade(node);
    move |request| {
        let Some(node) = node.upgrade() else { return Ok(request) };
        let connection = connection_of(&request)?;
        // Nodes are not principals, and may only read the status here.
        if connection.identity.kind() == IdentityKind::Client {
            check_rate(&node, &node.throttle, connection.identity.name())?;
        }
        Ok(request)
    }
}

/// Updates the gRPC health service. The server ("") is always serving, and `conclave.v1.Kms`
/// follows `/readyz`.
async fn report_health(node: Weak<Node>, reporter: HealthReporter) {
    while let Some(node) = node.upgrade() {
        match node.not_ready_reason() {
            None => reporter.set_serving::<KmsService>().await,
            Some(_) => reporter.set_not_serving::<KmsService>().await,
        }
        drop(node);
        tokio::time::sleep(HEALTH_INTERVAL).await;
    }
}
