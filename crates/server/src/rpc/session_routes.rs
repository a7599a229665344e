//! The routes of the SigV4 listener. HTTP/1.1 carries the AWS API, and HTTP/2 carries gRPC with
//! temporary credentials: keys, the status, the audit log and past drills.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::{Extension, Router};
use conclave_api::aws::sigv4_router;
use conclave_api::caller::CallMeta;
use conclave_api::error::RequestError;
use conclave_api::grpc::{KmsService, SessionCall, StsApi};
use conclave_aws::REQUEST_BYTES_MAX;
use conclave_kms::Refusal;
use conclave_kms::identity::{IdentityRefusal, TOKEN_BYTES_MAX};
use conclave_proto::v1::audit_server::AuditServer;
use conclave_proto::v1::cluster_server::ClusterServer;
use conclave_proto::v1::drills_server::DrillsServer;
use conclave_proto::v1::sts_server::StsServer;
use conclave_transport::AnonymousConnection;
use http::Version;
use tonic::Status;
use tonic::service::Routes;
use tower::{ServiceExt, service_fn};

use crate::node::Node;
use crate::rpc::api_listener::OPEN_REQUESTS;
use crate::rpc::audit::AuditApi;
use crate::rpc::cluster::ClusterApi;
use crate::rpc::drill::DrillsApi;
use crate::rpc::key_service::NodeService;
use crate::rpc::route_scope::check_scope;
use crate::rpc::standby::recovery_time::compare_recovery_times;

/// A token, and room for the other parameters.
const STS_REQUEST_BYTES_MAX: usize = TOKEN_BYTES_MAX + 1024;

pub(crate) fn sigv4_routes(node: &Arc<Node>, service: Arc<NodeService>) -> Router {
    let grpc = grpc_router(node, &service);
    let aws = sigv4_router(service);
    Router::new().fallback_service(service_fn(move |request: Request| {
        let router = if request.version() == Version::HTTP_2 { &grpc } else { &aws };
        router.clone().oneshot(request)
    }))
}

fn grpc_router(node: &Arc<Node>, service: &Arc<NodeService>) -> Router {
    let cluster = ClusterServer::new(ClusterApi(Arc::clone(node)));
    let audit = AuditServer::new(AuditApi(Arc::clone(node)));
    let drills = DrillsServer::new(DrillsApi(Arc::clone(node)));
    let sts = StsServer::new(StsApi(Arc::clone(service)));
    let for_sessions = Routes::new(KmsService(Arc::clone(service)))
        .add_service(cluster.max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(drills.max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(audit.max_decoding_message_size(REQUEST_BYTES_MAX))
        .into_axum_router()
        .layer(from_fn_with_state(Arc::clone(node), compare_recovery_times))
        .layer(from_fn_with_state(Arc::clone(service), admit_session));
    Routes::from(for_sessions)
        .add_service(sts.max_decoding_message_size(STS_REQUEST_BYTES_MAX))
        .into_axum_router()
}

/// Runs before the body is read. The list of methods keeps sessions from all other handlers.
async fn admit_session(
    State(service): State<Arc<NodeService>>,
    Extension(connection): Extension<AnonymousConnection>,
    request: Request,
    next: Next,
) -> Response {
    let (mut head, body) = request.into_parts();
    let answered = async {
        let call = SessionCall::admit(&*service, connection, &head.headers).await?;
        let quota_name = call.quota_name();
        let _turn = OPEN_REQUESTS.take_turn(service.node.quota_holder(&quota_name)).await?;
        let method = head.uri.path().strip_prefix("/conclave.v1.").unwrap_or("this call");
        match method.split_once('/') {
            // The decision checks the session.
            Some(("Kms", _)) => {}
            // These decisions check the session too, but would audit each refusal.
            Some(("Audit", "List" | "Export") | ("Drills", "ListDrills")) => {
                if call.seems_ended() {
                    service.require_live(&call).await?;
                }
            }
            Some(("Cluster", "Status") | ("Audit", "Head")) => service.require_live(&call).await?,
            _ => {
                let refusal = IdentityRefusal::NeedsPrincipal { action: method.to_owned() };
                return Err(RequestError::from(Refusal::from(refusal)));
            }
        }
        if !method.starts_with("Kms/") {
            let identify = |meta: &CallMeta| call.caller(meta);
            // Boxed to keep the future of each key operation small.
            Box::pin(check_scope(&service.node, &mut head, &quota_name, identify)).await?;
        }
        head.extensions.insert(call);
        Ok(next.run(Request::from_parts(head, body)).await)
    };
    answered.await.unwrap_or_else(|error| Status::from(error).into_http())
}
