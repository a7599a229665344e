//! Outgoing connections and gRPC calls to other nodes.

use std::error::Error;
use std::io;
use std::time::Duration;

use conclave_pki::{
    ExpectedPeer, NodeName, explain_handshake_error, peer_client_config, peer_server_name,
};
use futures::TryFutureExt;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, TlsStream};
use tonic::service::Interceptor;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Request, Response, Status};

use super::resolver::Resolver;
use crate::certificates::Certificates;

/// After this time for TCP and TLS, an address counts as unreachable.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// HTTP/2 pings detect a dead peer.
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// Returns a gRPC channel to `addr`. The channel calls `connect` at its first use, and again after
/// each disconnect. `connect` needs a time limit of its own.
///
/// # Errors
/// If `addr` is not a valid host and port.
pub fn lazy_channel<F, S>(
    addr: &str,
    connect: impl Fn() -> F + Send + 'static,
) -> io::Result<Channel>
where
    F: Future<Output = io::Result<S>> + Send + 'static,
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    // The scheme is http for tonic, which would otherwise bring TLS of its own.
    let endpoint = Endpoint::from_shared(format!("http://{addr}"))
        .map_err(invalid_input)?
        .initial_connection_window_size(8 * 1024 * 1024)
        .initial_stream_window_size(4 * 1024 * 1024)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL)
        .keep_alive_while_idle(true);
    let connector = tower::service_fn(move |_: Uri| {
        let connecting = connect();
        async move { connecting.await.map(TokioIo::new) }
    });
    Ok(endpoint.connect_with_connector_lazy(connector))
}

/// Connects to the peer listener at `addr` with the currently active certificates.
///
/// # Errors
/// If the node is unreachable, or its certificate is not for `name` in this cluster.
pub async fn connect_tls(
    certificates: &Certificates,
    name: &NodeName,
    addr: &str,
) -> io::Result<TlsStream<TcpStream>> {
    let (host, port) = split_address(addr)?;
    let active = certificates.active();
    let expected = ExpectedPeer::Named(name.clone());
    let tls = peer_client_config(&active.material, &certificates.cluster, expected)
        .map_err(invalid_input)?;
    let connector = TlsConnector::from(tls);
    let resolver = Resolver::system();
    let connecting = resolver.connect(host, port, CONNECT_TIMEOUT, |tcp| {
        connector.connect(peer_server_name(), tcp.stream).map_err(explain)
    });
    Ok(TlsStream::Client(connecting.await?))
}

/// Splits `HOST:PORT`. An IPv6 address loses its brackets.
///
/// # Errors
/// If there is no valid port.
pub fn split_address(addr: &str) -> io::Result<(&str, u16)> {
    let (host, port) = addr.rsplit_once(':').unwrap_or((addr, ""));
    Ok((host.trim_matches(['[', ']']), port.parse().map_err(invalid_input)?))
}

/// Replaces the text of a TLS error with the cause and the next step.
pub(crate) fn explain(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(tls) => io::Error::new(error.kind(), explain_handshake_error(tls)),
        None => error,
    }
}

/// A failed outgoing call.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct CallError {
    /// `Unavailable` after a timeout.
    pub code: Code,
    /// The description of the error.
    pub message: String,
    /// Whether the peer wrote the message. Otherwise the connection failed or timed out.
    pub is_from_peer: bool,
}

/// Waits at most `limit` for the response to a unary call.
///
/// # Errors
/// If the call fails or times out.
pub async fn call<T>(
    limit: Duration,
    response: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, CallError> {
    match tokio::time::timeout(limit, response).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(CallError {
            code: status.code(),
            message: status.message().to_owned(),
            // Only an error of the connection has a source.
            is_from_peer: status.source().is_none(),
        }),
        Err(_) => Err(CallError {
            code: Code::Unavailable,
            message: format!("no answer within {} s", limit.as_secs()),
            is_from_peer: false,
        }),
    }
}

/// Gives clients with and without an interceptor the same type.
#[derive(Clone)]
pub struct OptionalInterceptor<I>(pub Option<I>);

impl<I: Interceptor> Interceptor for OptionalInterceptor<I> {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        match &mut self.0 {
            Some(interceptor) => interceptor.call(request),
            None => Ok(request),
        }
    }
}

fn invalid_input(error: impl Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, error)
}
