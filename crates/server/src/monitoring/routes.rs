//! The HTTP routes for monitoring, on the API listener (mutual TLS) and on the optional probe
//! listener.
//!
//! - `/healthz`: 200 while the process responds.
//! - `/readyz`: 200 if the node is open and has a quorum, otherwise 503. Only callers with a
//!   certificate see the reason. With `?drained=404`, a drained or stopping node answers 404, which
//!   tells HAProxy to send no new connections, but to keep the open connections.
//! - `/metrics`: Prometheus text.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, Uri, header};
use axum::response::IntoResponse;
use axum::routing::get;
use prometheus_client::encoding::text::encode;
use tokio::sync::Mutex;

use crate::monitoring::metrics::collect_metrics;
use crate::node::Node;

const METRICS_OFF: &str = "this port serves no metrics; set `metrics = true` in [probe], or scrape \
    the API port with a certificate\n";
const NOT_A_PROBE: &str =
    "this is the probe port, with /healthz and /readyz; clients call the API port\n";

pub(crate) fn monitoring_router(node: Arc<Node>) -> Router {
    Router::new()
        .route("/healthz", get(healthy))
        .route("/health", get(healthy))
        .route("/readyz", get(ready))
        .route("/ready", get(ready))
        .route("/metrics", get(metrics))
        .with_state(node)
}

/// The routes for callers without a certificate.
pub(crate) fn probe_router(node: Arc<Node>, with_metrics: bool) -> Router {
    let router = Router::new()
        .route("/healthz", get(healthy))
        .route("/health", get(healthy))
        .route("/readyz", get(ready_without_reason))
        .route("/ready", get(ready_without_reason));
    let metrics =
        if with_metrics { get(metrics) } else { get((StatusCode::NOT_FOUND, METRICS_OFF)) };
    router
        .route("/metrics", metrics)
        .fallback((StatusCode::NOT_FOUND, NOT_A_PROBE))
        .with_state(node)
}

/// The routes for callers without a certificate, while the node loads its state.
pub(super) fn starting_router() -> Router {
    Router::new()
        .route("/healthz", get(healthy))
        .route("/health", get(healthy))
        .fallback(async || (StatusCode::SERVICE_UNAVAILABLE, "not ready\n"))
}

async fn healthy() -> &'static str {
    "ok\n"
}

/// Omits the reason, which may reveal node names and the progress of unsealing.
async fn ready_without_reason(node: State<Arc<Node>>, uri: Uri) -> (StatusCode, String) {
    match ready(node, uri).await {
        (status @ (StatusCode::OK | StatusCode::BAD_REQUEST), text) => (status, text),
        (status, _) => (status, "not ready\n".to_owned()),
    }
}

async fn ready(State(node): State<Arc<Node>>, uri: Uri) -> (StatusCode, String) {
    let mut parameters = uri.query().unwrap_or_default().split('&');
    let if_drained = match parameters.find_map(|pair| pair.strip_prefix("drained=")) {
        None => StatusCode::SERVICE_UNAVAILABLE,
        Some("404") => StatusCode::NOT_FOUND,
        Some(_) => return (StatusCode::BAD_REQUEST, "drained takes only 404\n".to_owned()),
    };
    match node.not_ready_reason() {
        None => (StatusCode::OK, "ready\n".to_owned()),
        Some(reason) if node.gate.leaving_reason().is_some() => (if_drained, format!("{reason}\n")),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

async fn metrics(State(node): State<Arc<Node>>) -> impl IntoResponse {
    // Scrapes take turns, and other requests run between two scrapes.
    static TURN: Mutex<()> = Mutex::const_new(());
    let _turn = TURN.lock().await;
    tokio::task::yield_now().await;
    let mut text = String::new();
    match encode(&mut text, &collect_metrics(&node)) {
        Ok(()) => (
            StatusCode::OK,
            [(header::CONTENT_TYPE, "application/openmetrics-text; version=1.0.0; charset=utf-8")],
            text,
        ),
        Err(_) => (
            StatusCode::INTERNAL_SERVER_ERROR,
            [(header::CONTENT_TYPE, "text/plain; charset=utf-8")],
            "metrics cannot be written\n".to_owned(),
        ),
    }
}
