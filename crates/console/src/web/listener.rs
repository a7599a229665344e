//! The limits and the TLS of the console's connections.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use conclave_transport::{HttpHandler, PlainLimits, serve_plain};
use futures::future::BoxFuture;
use http::Request;
use hyper::body::Incoming;
use tokio::{net::TcpListener, sync::watch};
use tokio_rustls::{TlsAcceptor, rustls::ServerConfig};

use super::response::{Response, ResponseBody};

const LIMITS: PlainLimits = PlainLimits {
    // Below the usual limit of 1,024 open files. Every connection counts, because a proxy may send
    // the requests of many people over one.
    strangers_max: 768,
    handshake_timeout: Duration::from_secs(30),
    idle_timeout: Duration::from_secs(30),
    // The head includes the cookies of all other ports of the host.
    head_bytes_max: 64 << 10,
};

/// The present certificate of the console's listener.
pub type TlsConfig = watch::Receiver<Arc<ServerConfig>>;
type Respond = Arc<dyn Fn(Request<Incoming>) -> BoxFuture<'static, Response> + Send + Sync>;

struct Handler {
    tls: Option<TlsConfig>,
    respond: Respond,
}

impl HttpHandler for Handler {
    type Body = ResponseBody;

    fn tls(&self) -> Option<TlsAcceptor> {
        self.tls.as_ref().map(|config| TlsAcceptor::from(Arc::clone(&config.borrow())))
    }

    fn handle(
        &self,
        request: Request<Incoming>,
        _: &AtomicBool,
    ) -> impl Future<Output = Response> + Send {
        (self.respond)(request)
    }
}

pub(crate) fn serve(
    listener: TcpListener,
    tls: Option<TlsConfig>,
    respond: Respond,
) -> BoxFuture<'static, Infallible> {
    let handler = Arc::new(Handler { tls, respond });
    Box::pin(serve_plain(listener, handler, LIMITS, |_: &str| {}, pending()))
}
