//! The small HTTP/1.1 server of the agent and the console. It asks for no client certificate, and
//! has none of the quotas of a node's [`Listener`](crate::Listener).

use std::collections::VecDeque;
use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{FutureExt, future::BoxFuture};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

/// The pause after a failed accept. Most likely, the file descriptors are exhausted.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(250);
/// How long running requests may take after a signal.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The limits of one [`serve_plain`].
#[derive(Clone, Copy, Debug)]
pub struct PlainLimits {
    /// The limit on connections without an authenticated request. A further connection closes the
    /// oldest of them, so idle connections lock nobody out.
    pub strangers_max: usize,
    /// Covers the TLS handshake.
    pub handshake_timeout: Duration,
    /// Covers the wait for the head of each request.
    pub idle_timeout: Duration,
    /// The largest head of a request; at least 8 KiB.
    pub head_bytes_max: usize,
}

/// A connection over TCP, TLS or a Unix socket.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// A source of connections.
pub trait Accept {
    /// Waits for the next connection.
    fn next_stream(&mut self) -> impl Future<Output = io::Result<Box<dyn ByteStream>>> + Send;
}

impl Accept for TcpListener {
    async fn next_stream(&mut self) -> io::Result<Box<dyn ByteStream>> {
        let (stream, _) = self.accept().await?;
        let _ = stream.set_nodelay(true);
        Ok(Box::new(stream))
    }
}

/// A protocol over HTTP/1.1.
pub trait HttpHandler: Send + Sync + 'static {
    /// The body of a response.
    type Body: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static;

    /// Whether the kernel has already checked every caller.
    fn trusts_connections(&self) -> bool {
        false
    }

    /// The TLS of the next connection.
    fn tls(&self) -> Option<TlsAcceptor> {
        None
    }

    /// Answers a request. Sets `is_authenticated` to exempt the connection from eviction.
    fn handle(
        &self,
        request: Request<Incoming>,
        is_authenticated: &AtomicBool,
    ) -> impl Future<Output = Response<Self::Body>> + Send;
}

/// Serves until `stop` completes. Then closes the idle connections, and waits for running requests.
pub async fn serve_plain<T>(
    listener: impl Accept,
    handler: Arc<impl HttpHandler>,
    limits: PlainLimits,
    log: impl Fn(&str),
    stop: impl Future<Output = T>,
) -> T {
    let shutdown = GracefulShutdown::new();
    let mut connections = Connections { handler, limits, shutdown, strangers: VecDeque::new() };
    let stopped = accept_until(listener, stop, log, |stream| connections.serve(stream)).await;
    drain(connections.shutdown).await;
    stopped
}

/// Passes each new connection to `serve`, until `stop` completes. Logs errors, and tries again.
pub async fn accept_until<T>(
    mut listener: impl Accept,
    stop: impl Future<Output = T>,
    log: impl Fn(&str),
    mut serve: impl FnMut(Box<dyn ByteStream>),
) -> T {
    let accepting = async move {
        loop {
            match listener.next_stream().await {
                Ok(stream) => {
                    serve(stream);
                    continue;
                }
                Err(error) => log(&format!("warning: cannot accept a connection: {error}")),
            }
            tokio::time::sleep(ACCEPT_PAUSE).await;
        }
    };
    tokio::select! {
        never = accepting => never,
        stopped = stop => stopped,
    }
}

/// Gives the running requests a short time to finish.
pub async fn drain(connections: GracefulShutdown) {
    let _ = timeout(DRAIN_TIMEOUT, connections.shutdown()).await;
}

/// The open connections of a listener.
struct Connections<H> {
    handler: Arc<H>,
    limits: PlainLimits,
    shutdown: GracefulShutdown,
    /// The connections without an authenticated request, oldest first.
    strangers: VecDeque<(Arc<AtomicBool>, JoinHandle<()>)>,
}

impl<H: HttpHandler> Connections<H> {
    /// Serves a connection in a new task. Evicts the oldest stranger if there are too many.
    fn serve(&mut self, stream: Box<dyn ByteStream>) {
        let is_authenticated = Arc::new(AtomicBool::new(self.handler.trusts_connections()));
        let connection = PlainConnection {
            handler: Arc::clone(&self.handler),
            limits: self.limits,
            watcher: self.shutdown.watcher(),
            is_authenticated: Arc::clone(&is_authenticated),
        };
        let handshake = shake_hands(self.handler.tls(), stream, self.limits.handshake_timeout);
        let task = tokio::spawn(async move {
            if let Some(stream) = handshake.await {
                connection.run(stream).await;
            }
        });

        self.strangers.push_back((is_authenticated, task));
        self.strangers
            .retain(|(is_known, task)| !is_known.load(Ordering::Relaxed) && !task.is_finished());
        if self.strangers.len() > self.limits.strangers_max
            && let Some((_, oldest)) = self.strangers.pop_front()
        {
            oldest.abort();
        }
    }
}

struct PlainConnection<H> {
    handler: Arc<H>,
    limits: PlainLimits,
    watcher: Watcher,
    is_authenticated: Arc<AtomicBool>,
}

impl<H: HttpHandler> PlainConnection<H> {
    /// Returns a box, because the compiler cannot prove `Send` for hyper's types in an async block.
    fn run(self, stream: Box<dyn ByteStream>) -> BoxFuture<'static, ()> {
        let Self { handler, limits, watcher, is_authenticated } = self;
        let service = service_fn(move |request: Request<Incoming>| {
            let handler = Arc::clone(&handler);
            let is_authenticated = Arc::clone(&is_authenticated);
            async move { Ok::<_, Infallible>(handler.handle(request, &is_authenticated).await) }
                .boxed()
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(limits.idle_timeout)
            .max_buf_size(limits.head_bytes_max)
            // libmongocrypt finds `Content-Length` only by this spelling.
            .title_case_headers(true)
            .serve_connection(TokioIo::new(stream), service);
        // A broken connection concerns only its client.
        watcher.watch(connection).map(drop).boxed()
    }
}

async fn shake_hands(
    tls: Option<TlsAcceptor>,
    stream: Box<dyn ByteStream>,
    limit: Duration,
) -> Option<Box<dyn ByteStream>> {
    let Some(tls) = tls else { return Some(stream) };
    Some(Box::new(timeout(limit, tls.accept(stream)).await.ok()?.ok()?))
}
