//! The probe listener: health checks without TLS, for load balancers and supervisors without a
//! certificate.
//!
//! The listener is off by default. The only routes are `GET /healthz`, `/readyz` and optionally
//! `/metrics`, and the rest of a request is ignored. A connection carries a single short request.
//! The limits are separate from the other listeners' limits.
//!
//! Some balancers, such as AWS's Network Load Balancer, send a PROXY header with their health checks
//! too. So the addresses in `proxy_protocol_from` may send one.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use conclave_transport::{Network, ProxyReader};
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

pub(crate) struct ProbeListener {
    socket: TcpListener,
    proxy: ProxyReader,
}

impl ProbeListener {
    pub(crate) fn new(socket: TcpListener, balancers: &[Network]) -> Arc<Self> {
        Arc::new(Self { socket, proxy: ProxyReader::new(Some(balancers.to_vec())) })
    }
}

/// Awaits `start`, and meanwhile reports the node as alive but not ready. A large state loads for
/// longer than a supervisor waits for a liveness probe.
pub(crate) async fn serve_probes_during<T>(
    listener: Option<Arc<ProbeListener>>,
    start: impl Future<Output = T>,
) -> T {
    let Some(listener) = listener else { return start.await };
    // A task of its own answers even while `start` blocks its thread.
    let serving = tokio::spawn(serve_probes((listener, starting_router())));
    let started = start.await;
    serving.abort();
    started
}

pub(crate) async fn serve_probes((listener, app): (Arc<ProbeListener>, Router)) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let (mut stream, peer) = match listener.socket.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                warn!(%error, "cannot accept a probe");
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        let Ok(slot) = Arc::clone(&slots).try_acquire_owned() else { continue };
        let app = app.clone();
        let listener = Arc::clone(&listener);
        let serving = async move {
            if !listener.proxy.skip_optional(&mut stream, peer).await {
                return Ok(());
            }
            serve_connection(stream, app).await
        };
        tokio::spawn(async move {
            if let Ok(Err(error)) = tokio::time::timeout(CONNECTION_TIMEOUT, serving).await {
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
        serve_probes_during(Some(ProbeListener::new(listener, &[])), start).await;
    }

    /// Returns the status line for a check from 127.0.0.1, or nothing after a refusal.
    async fn check_behind(balancer: &str, header: &[u8]) -> String {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let check = async {
            let mut stream = TcpStream::connect(address).await.unwrap();
            let request = [header, b"GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n"].concat();
            stream.write_all(&request).await.unwrap();
            let mut line = [0; 12];
            let len = stream.read_exact(&mut line).await.unwrap_or(0);
            String::from_utf8_lossy(&line[..len]).into_owned()
        };
        let listener = ProbeListener::new(socket, &[balancer.parse().unwrap()]);
        serve_probes_during(Some(listener), check).await
    }

    #[tokio::test]
    async fn only_a_listed_balancer_may_send_a_proxy_header() {
        let text: &[u8] = b"PROXY TCP4 192.0.2.1 192.0.2.2 1000 7402\r\n";
        let local_with_extension: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\x04\x04\0\x01\0";
        for header in [text, local_with_extension] {
            assert_eq!(check_behind("127.0.0.1", header).await, "HTTP/1.1 200");
            assert_eq!(check_behind("127.0.0.2", header).await, "");
        }
        assert_eq!(check_behind("127.0.0.1", b"").await, "HTTP/1.1 200");
        assert_eq!(check_behind("127.0.0.1", b"PROXY TCP4\r\n").await, "HTTP/1.1 400");
    }
}
