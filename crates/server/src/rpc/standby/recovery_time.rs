//! Compares the [recovery times](conclave_api::recovery_time) on the API listener.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use conclave_api::recovery_time::{OldGroup, check_recovery_time, with_recovery_time};
use conclave_aws::Exchange;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use tonic::Status;

use crate::node::Node;

/// Operators must be able to wipe the keys of an old node.
const SEAL_PATH: &str = "/conclave.v1.Cluster/Seal";

/// The middleware of the API listener.
pub(in crate::rpc) async fn compare_recovery_times(
    State(node): State<Arc<Node>>,
    request: Request,
    next: Next,
) -> Response {
    serve_unless_old(&node, request, |request| next.run(request)).await
}

/// Passes the request to `serve`, unless the client has seen a later recovery.
pub(in crate::rpc) async fn serve_unless_old<F: Future<Output = Response>>(
    node: &Node,
    request: Request,
    serve: impl FnOnce(Request) -> F,
) -> Response {
    // If the time is unreadable, the node counts as older than every recovery.
    let own_ms = node.hosted().map(|hosted| hosted.recovery_ms().unwrap_or(0));
    let Some(own_ms) = own_ms.filter(|_| request.uri().path() != SEAL_PATH) else {
        return serve(request).await;
    };
    let Err(error) = check_recovery_time(request.headers(), own_ms) else {
        return with_recovery_time(serve(request).await, None, own_ms);
    };
    let (head, _) = request.into_parts();
    let media_type = head.headers.get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    let refusal = match media_type.starts_with(b"application/grpc") {
        true => Status::from(error).into_http(),
        false => Exchange::new(&head).respond(Err(error.into()), None).map(Body::new),
    };
    with_recovery_time(refusal, Some(OldGroup), own_ms)
}
