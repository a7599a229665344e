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

/// Further concurrent connections are closed.
const CONNECTIONS_MAX: usize = 64;
/// Covers both the request and the response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// The smallest buffer size accepted by hyper.
const HEAD_BYTES_MAX: usize = 8 * 1024;
const HEADERS_MAX: usize = 32;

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
