//! The limits of the agent's HTTP/1.1 connections.

use std::sync::Arc;
use std::time::Duration;

use conclave_transport::{HttpHandler, PlainLimits, serve_plain};

use super::listener::Listener;

const LIMITS: PlainLimits = PlainLimits {
    // Otherwise any local user could take all file descriptors, which are often limited to 1,024.
    strangers_max: 512,
    handshake_timeout: Duration::from_secs(10),
    // The pools of the AWS SDKs close their connections earlier.
    idle_timeout: Duration::from_secs(120),
    head_bytes_max: 16 * 1024,
};

/// Serves until `stop` completes. Then closes the idle connections, and waits for running requests.
pub(crate) async fn serve_http(
    listener: Listener,
    handler: Arc<impl HttpHandler>,
    log: &dyn Fn(&str),
    stop: impl Future<Output = ()>,
) {
    let mut reports = listener.subscribe();
    let reporting = async {
        while reports.changed().await.is_ok() {
            log(&reports.borrow_and_update().line);
        }
    };
    // The reports end with the listener.
    tokio::join!(serve_plain(listener, handler, LIMITS, log, stop), reporting);
}
