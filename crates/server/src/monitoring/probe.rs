//! The probe listener: health checks without TLS, for load balancers and supervisors without a
//! certificate.
//!
//! The listener is off by default. The only routes are `GET /healthz`, `/readyz` and optionally
//! `/metrics`, and the rest of a request is ignored. A connection carries a single short request.
//! The limits are separate from the other listeners' limits.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tower::ServiceExt;
use tracing::{debug, warn};

use crate::monitoring::routes::starting_router;

/// Further concurrent connections are closed.
const CONNECTIONS_MAX: usize = 64;
/// Covers both the request and the response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// The smallest buffer size accepted by hyper.
const HEAD_BYTES_MAX: usize = 8 * 1024;
const HEADERS_MAX: usize = 32;

/// Awaits `start`, and meanwhile reports the node as alive but not ready. A large state loads for
/// longer than a supervisor waits for a liveness probe.
pub(crate) async fn serve_probes_during<T>(
    listener: Option<Arc<TcpListener>>,
    start: impl Future<Output = T>,
) -> T {
    let Some(listener) = listener else { return start.await };
    // A task of its own answers even while `start` blocks its thread.
    let serving = tokio::spawn(serve_probes((listener, starting_router())));
    let started = start.await;
    serving.abort();
    started
}

pub(crate) async fn serve_probes((listener, app): (Arc<TcpListener>, Router)) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                warn!(%error, "cannot accept a probe");
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        let Ok(slot) = Arc::clone(&slots).try_acquire_owned() else { continue };
        let app = app.clone();
        tokio::spawn(async move {
            let served =
                tokio::time::timeout(CONNECTION_TIMEOUT, serve_connection(stream, app)).await;
            if let Ok(Err(error)) = served {
                debug!(%error, "probe ended");
            }
            drop(slot);
        });
    }
}

async fn serve_connection(stream: TcpStream, app: Router) -> Result<(), hyper::Error> {
    let service = hyper::service::service_fn(move |request: hyper::Request<Incoming>| {
        let app = app.clone();
        async move {
            let response = app.oneshot(request.map(Body::new)).await;
            Ok::<_, Infallible>(response.unwrap_or_else(|e| match e {}))
        }
    });
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(CONNECTION_TIMEOUT)
        .keep_alive(false)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        .serve_connection(TokioIo::new(stream), service)
        .await
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn a_starting_node_is_alive_but_not_ready() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let start = async {
            for (path, status) in [("healthz", 200), ("health", 200), ("readyz", 503)] {
                let mut stream = TcpStream::connect(address).await.unwrap();
                let request = format!("GET /{path} HTTP/1.1\r\nhost: x\r\n\r\n");
                stream.write_all(request.as_bytes()).await.unwrap();
                let mut line = [0; 12];
                stream.read_exact(&mut line).await.unwrap();
                assert_eq!(line, format!("HTTP/1.1 {status}").as_bytes(), "{path}");
            }
        };
        serve_probes_during(Some(Arc::new(listener)), start).await;
    }
}
