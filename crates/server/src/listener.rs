//! A TLS listener: accepts, shakes hands, and serves HTTP/1.1 and HTTP/2 on what is left.
//!
//! Nothing is read from a connection before its certificate has been checked; who it names
//! travels with each request as a [`Connection`]. Everything the other end could make this node
//! hold or wait for has a limit: connections and handshakes by [`sources`], the rest by constants
//! here and the deadlines of [`watched`].

mod gathered;
mod sources;
mod watched;

use std::convert::Infallible;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant, SystemTime};

use axum::body::Body;
use conclave_pki::{ConnectionClock, Identity, Kind, SENT, domain, peer_identity};
use futures::stream::{FuturesUnordered, StreamExt};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::server::TlsStream;
use tonic::metadata::MetadataMap;
use tower::ServiceExt;
use tracing::{debug, warn};

use crate::certificates::ActiveTls;
use crate::counters::ListenerCounters;
use crate::credentials::{Credentials, PeerProof};
use crate::meta::unavailable;
use gathered::coalesce_writes;
pub(crate) use sources::Quota;
use sources::{ConnectionPermit, Permits};
use watched::{DeadlineTracker, Timeouts, TrackedResponse, TrackedStream};

/// A handshake that takes longer is cut.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The head of a request, and what HTTP/2 begins with, must arrive within this.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The body of a client's request must arrive within this: it has 64 KiB at most.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection ends when the peer reads nothing for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Largest header list of a request, bytes. The largest of ours is the request id.
const HEADERS_MAX: u32 = 16 * 1024;
/// Streams that the peer reset and this node has not handled yet (CVE-2023-44487).
const PENDING_RESETS_MAX: usize = 64;
/// Streams that this end had to reset because the other broke the protocol.
const LOCAL_RESETS_MAX: usize = 256;
/// How long open requests may take to end once the connection or the node is to stop.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// HTTP/2 pings find an end that is gone: asked this often, cut after the same without an answer.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// A request of a client that was under way for longer is refused.
const DELAY_MAX: Duration = Duration::from_secs(3);
/// Between looks at a connection's deadlines.
const DEADLINE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Between looks at whether a connection's certificate is still good; also after each replacement.
const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The limits of a listener.
#[derive(Clone, Copy)]
pub(crate) struct Profile {
    tls: fn(&ActiveTls) -> &Arc<ServerConfig>,
    /// Requests at once on one HTTP/2 connection.
    streams_max: u32,
    /// What may be in flight to this node before it is read, bytes: a stream's and all streams'.
    stream_window: u32,
    connection_window: u32,
    /// Bytes of a stream that may wait until the peer reads them.
    send_buffer: usize,
    /// Connections at once with certificates of one name.
    per_name: usize,
    timeouts: Timeouts,
}

/// For clients: many connections, small messages.
pub(crate) const API_PROFILE: Profile = Profile {
    tls: |active| &active.api,
    streams_max: 256,
    stream_window: 128 * 1024,
    connection_window: 512 * 1024,
    send_buffer: 128 * 1024,
    per_name: usize::MAX,
    timeouts: Timeouts { preface: HEAD_TIMEOUT, body: Some(BODY_TIMEOUT), stall: STALL_TIMEOUT },
};

/// For nodes: few connections, messages of megabytes, requests that are streams.
pub(crate) const PEER_PROFILE: Profile = Profile {
    tls: |active| &active.peer,
    streams_max: 1_024,
    stream_window: 1024 * 1024,
    connection_window: 4 * 1024 * 1024,
    send_buffer: 1024 * 1024,
    // A thief with the key of one node and many addresses must leave room for the other nodes.
    per_name: 64,
    timeouts: Timeouts { preface: HEAD_TIMEOUT, body: None, stall: STALL_TIMEOUT },
};

/// Who is at the other end, checked by TLS.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    pub(crate) identity: Arc<Identity>,
    pub(crate) remote: SocketAddr,
    /// The proof that the caller is an open node. Only on the peer listener.
    pub(crate) proof: Option<Arc<PeerProof>>,
    /// By which late requests are recognized. Only clients of ours say when they sent a request.
    clock: Option<ConnectionClock>,
    /// A request was late, so the connection ends.
    late: Arc<Notify>,
}

impl Connection {
    /// Refuses a request that somebody held back. Its client has given up, or has repeated it since. If only the clock of the
    /// client is slow, the next connection helps.
    pub(crate) fn check_delay(&self, metadata: &MetadataMap) -> Result<(), tonic::Status> {
        let Some(clock) = &self.clock else { return Ok(()) };
        let sent = metadata.get(SENT).map(|sent| sent.to_str().unwrap_or_default());
        if clock.delay(sent) <= DELAY_MAX {
            return Ok(());
        }
        self.late.notify_one();
        Err(unavailable("this request was under way for too long; nothing was done, retry"))
    }

    /// The identity of the caller, which the listener adds to each request.
    pub(crate) fn of<T>(request: &tonic::Request<T>) -> Result<Self, tonic::Status> {
        request
            .extensions()
            .get::<Self>()
            .cloned()
            .ok_or_else(|| tonic::Status::unauthenticated("no certificate"))
    }

    /// The identity of the caller, which must be a client.
    ///
    /// Principals are who client certificates name. A node's certificate gets past the listener
    /// too, for status and metrics, but a node that is called as a principal is called is not that
    /// principal.
    pub(crate) fn of_client<T>(request: &tonic::Request<T>) -> Result<Self, tonic::Status> {
        Self::of(request)?.require_client()
    }

    /// The same, for a connection that is known already.
    pub(crate) fn require_client(self) -> Result<Self, tonic::Status> {
        match self.identity.kind() {
            Kind::Client => Ok(self),
            Kind::Node => {
                Err(tonic::Status::permission_denied("a node's certificate is not a client's"))
            }
        }
    }
}

/// What answers requests: given anew for each, since a node that joins a domain starts to offer more.
pub(crate) trait App: Send + Sync + 'static {
    fn router(&self) -> axum::Router;

    /// What a client that knows the domain checks, on the connection with that exporter.
    fn domain_proof(&self, _exporter: &[u8; 32]) -> Vec<u8> {
        Vec::new()
    }

    /// The root keys with which nodes prove to be open. None on the API listener.
    fn credentials(&self) -> Option<&Credentials> {
        None
    }
}

/// What a listener serves with.
pub(crate) struct Listener {
    pub(crate) profile: Profile,
    pub(crate) quota: Quota,
    pub(crate) tls: watch::Receiver<Arc<ActiveTls>>,
    pub(crate) app: Arc<dyn App>,
    pub(crate) counters: Arc<ListenerCounters>,
}

/// Serves until `stop` becomes true, then lets open requests end.
pub(crate) async fn serve(
    listener: TcpListener,
    settings: Listener,
    mut stop: watch::Receiver<bool>,
) {
    let permits = Permits::new(settings.quota);
    // Held by every connection: once all are back, all have ended.
    let (connected, mut all_ended) = tokio::sync::mpsc::channel::<Infallible>(1);
    loop {
        let (stream, remote) = tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    // Out of descriptors, most likely: wait for some to be given back.
                    warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
            },
            () = shutdown_requested(&mut stop) => break,
        };
        let counters = &settings.counters;
        counters.accepted.fetch_add(1, Ordering::Relaxed);
        let Some(permit) = permits.try_acquire(remote.ip()) else {
            counters.rejected.fetch_add(1, Ordering::Relaxed);
            debug!(%remote, "turned away: too many connections");
            continue;
        };
        let accepted = ConnectionTask {
            profile: settings.profile,
            remote,
            tls: settings.tls.clone(),
            app: Arc::clone(&settings.app),
            counters: Arc::clone(counters),
            stop: stop.clone(),
        };
        let (connected, permits) = (connected.clone(), Arc::clone(&permits));
        tokio::spawn(async move {
            accepted.run(stream, permit, &permits).await;
            drop(connected);
        });
    }
    drop(connected);
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, all_ended.recv()).await;
}

/// Returns once the node is told to stop. (The channel's own guard must not cross an await.)
pub(crate) async fn shutdown_requested(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

struct ConnectionTask {
    profile: Profile,
    remote: SocketAddr,
    tls: watch::Receiver<Arc<ActiveTls>>,
    app: Arc<dyn App>,
    counters: Arc<ListenerCounters>,
    stop: watch::Receiver<bool>,
}

impl ConnectionTask {
    async fn run(mut self, stream: TcpStream, mut permit: ConnectionPermit, permits: &Permits) {
        let Some(stream) = self.handshake(stream).await else { return };
        let Some((chain, identity)) = self.peer_certificate(&stream) else { return };
        let is_accepted = permit.accept(identity.name(), self.profile.per_name);
        self.counters.open.store(permits.accepted() as u64, Ordering::Relaxed);
        if is_accepted {
            tokio::select! {
                () = self.serve(stream, chain, identity, &permit) => {}
                () = permit.evicted() => {
                    self.counters.rejected.fetch_add(1, Ordering::Relaxed);
                }
            }
        } else {
            self.counters.rejected.fetch_add(1, Ordering::Relaxed);
        }
        drop(permit);
        self.counters.open.store(permits.accepted() as u64, Ordering::Relaxed);
    }

    async fn handshake(&mut self, stream: TcpStream) -> Option<TlsStream<TcpStream>> {
        let _ = stream.set_nodelay(true);
        let config = Arc::clone((self.profile.tls)(&self.tls.borrow_and_update()));
        let handshaking = TlsAcceptor::from(config).accept(stream);
        let remote = self.remote;
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshaking).await {
            Ok(Ok(stream)) => return Some(stream),
            Ok(Err(error)) => debug!(%remote, %error, "TLS handshake failed"),
            Err(_) => debug!(%remote, "TLS handshake timed out"),
        }
        self.counters.handshake_failures.fetch_add(1, Ordering::Relaxed);
        None
    }

    fn peer_certificate(
        &self,
        stream: &TlsStream<TcpStream>,
    ) -> Option<(Vec<CertificateDer<'static>>, Arc<Identity>)> {
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let chain: Vec<_> = chain.iter().map(|it| it.clone().into_owned()).collect();
        match peer_identity(&chain) {
            Ok(identity) => Some((chain, Arc::new(identity))),
            // The verifier let it through, so this cannot be: refuse all the same.
            Err(error) => {
                warn!(remote = %self.remote, %error, "a verified certificate names nobody");
                None
            }
        }
    }

    async fn serve(
        &mut self,
        mut stream: TlsStream<TcpStream>,
        chain: Vec<CertificateDer<'static>>,
        identity: Arc<Identity>,
        permit: &ConnectionPermit,
    ) {
        let remote = self.remote;
        let session = stream.get_ref().1;
        let protocol = session.alpn_protocol();
        let wants_proof = protocol == Some(domain::ALPN);
        let is_http_2 = wants_proof || protocol == Some(b"h2");
        let mut clock = None;
        if wants_proof {
            let proving = prove_domain(&*self.app, &mut stream);
            let Ok(Ok(began)) = tokio::time::timeout(HANDSHAKE_TIMEOUT, proving).await else {
                return;
            };
            clock = Some(began);
        }
        let mut stream = tokio_rustls::TlsStream::Server(stream);
        let mut is_proven = false;
        let (proof, revoked) = match self.app.credentials() {
            None => (None, None),
            Some(credentials) => {
                let exchange = credentials.exchange_proofs(&mut stream, identity.name());
                let exchanged = tokio::time::timeout(HANDSHAKE_TIMEOUT, exchange).await;
                let Ok(Ok((proof, revoked))) = exchanged else {
                    debug!(%remote, "a node did not say whether it is open");
                    return;
                };
                is_proven = credentials.accepts(&proof);
                if is_proven {
                    permit.mark_proven();
                }
                (Some(Arc::new(proof)), Some(revoked))
            }
        };
        let revoked = async {
            match revoked {
                Some(revoked) => revoked.await,
                None => std::future::pending().await,
            }
        };
        tokio::pin!(revoked);
        // A removed node must not keep the places that it had as a member.
        let (app, proven) = (Arc::clone(&self.app), proof.clone().filter(|_| is_proven));
        let is_outdated = || {
            app.credentials().zip(proven.as_ref()).is_some_and(|(keys, proof)| !keys.accepts(proof))
        };
        let tracker = DeadlineTracker::new(self.profile.timeouts, is_http_2);
        let (stream, flusher) = coalesce_writes(TrackedStream::new(stream, &tracker));
        let stream = TokioIo::new(stream);
        let late = Arc::new(Notify::new());
        let service = ConnectionService {
            connection: Connection { identity, remote, proof, clock, late: Arc::clone(&late) },
            app: Arc::clone(&self.app),
            counters: Arc::clone(&self.counters),
            tracker: Arc::clone(&tracker),
        };
        let builder = self.http_builder(is_http_2);
        let connection = builder.serve_connection(stream, service);
        tokio::pin!(connection);

        let mut ticks = tokio::time::interval(DEADLINE_CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut checked = Instant::now();
        let mut closing_since = None::<Instant>;
        let ended = loop {
            let event = poll_when_woken(async {
                tokio::select! {
                    biased;
                    () = &mut revoked => ConnectionEvent::Revoked,
                    () = shutdown_requested(&mut self.stop), if closing_since.is_none() => ConnectionEvent::Close,
                    () = late.notified(), if closing_since.is_none() => ConnectionEvent::Close,
                    _ = ticks.tick() => ConnectionEvent::Tick,
                }
            });
            let event = tokio::select! {
                biased;
                ended = poll_fn(|cx| match connection.as_mut().poll(cx) {
                    Poll::Pending => match flusher.poll_send(cx) {
                        Poll::Ready(Err(error)) => Poll::Ready(Err(error.into())),
                        _ => Poll::Pending,
                    },
                    ended => ended,
                }) => break ended,
                event = event => event,
            };
            let must_close = match event {
                ConnectionEvent::Revoked => return,
                ConnectionEvent::Close => true,
                ConnectionEvent::Tick => {
                    if let Some(timeout) = tracker.find_timeout() {
                        self.counters.timed_out.fetch_add(1, Ordering::Relaxed);
                        debug!(%remote, ?timeout, "connection cut");
                        return;
                    }
                    match closing_since {
                        Some(since) if since.elapsed() > DRAIN_TIMEOUT => return,
                        Some(_) => false,
                        None => is_outdated() || self.is_certificate_outdated(&chain, &mut checked),
                    }
                }
            };
            if must_close {
                connection.as_mut().graceful_shutdown();
                closing_since = Some(Instant::now());
            }
        };
        if let Err(error) = ended {
            debug!(%remote, %error, "connection ended");
        }
    }

    /// Whether the certificate that the connection was let in with would not be let in any more: it
    /// has expired, or its authority was replaced.
    fn is_certificate_outdated(
        &mut self,
        chain: &[CertificateDer<'static>],
        checked: &mut Instant,
    ) -> bool {
        // A sender that is gone replaces nothing.
        let replaced = self.tls.has_changed().unwrap_or(false);
        if !replaced && checked.elapsed() < CERTIFICATE_CHECK_INTERVAL {
            return false;
        }
        *checked = Instant::now();
        let active = Arc::clone(&self.tls.borrow_and_update());
        let trusted = active.material.check_still_trusted(chain, SystemTime::now());
        if let Err(error) = &trusted {
            self.counters.certificate_expired.fetch_add(1, Ordering::Relaxed);
            debug!(remote = %self.remote, %error, "the certificate is not good any more");
        }
        trusted.is_err()
    }

    fn http_builder(&self, is_http_2: bool) -> auto::Builder<TokioExecutor> {
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(self.profile.streams_max)
            .max_header_list_size(HEADERS_MAX)
            .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
            .max_local_error_reset_streams(LOCAL_RESETS_MAX)
            .max_send_buf_size(self.profile.send_buffer)
            .adaptive_window(false)
            .initial_connection_window_size(self.profile.connection_window)
            .initial_stream_window_size(self.profile.stream_window)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_INTERVAL);
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .max_buf_size(HEADERS_MAX as usize);
        if is_http_2 { builder.http2_only() } else { builder.http1_only() }
    }
}

/// The rare events that may end a connection.
enum ConnectionEvent {
    Revoked,
    Close,
    Tick,
}

/// Gives `future` a waker of its own. Otherwise each request of a connection would poll the timers and locks in `future`.
async fn poll_when_woken<T>(future: impl Future<Output = T>) -> T {
    FuturesUnordered::from_iter([future]).next().await.expect("the set has one future")
}

async fn prove_domain(
    app: &dyn App,
    stream: &mut TlsStream<TcpStream>,
) -> std::io::Result<ConnectionClock> {
    let session = stream.get_ref().1;
    let exporter = session.export_keying_material([0; 32], domain::EXPORTER_LABEL, None);
    let exporter = exporter.map_err(std::io::Error::other)?;
    let proof = app.domain_proof(&exporter);
    // Before the client can have the proof, so that no delay is missed.
    let clock = ConnectionClock::start(&exporter);
    stream.write_all(&domain::on_connection(&proof)).await?;
    stream.flush().await?;
    Ok(clock)
}

/// Answers the requests of one connection.
struct ConnectionService {
    connection: Connection,
    app: Arc<dyn App>,
    counters: Arc<ListenerCounters>,
    tracker: Arc<DeadlineTracker>,
}

impl hyper::service::Service<hyper::Request<Incoming>> for ConnectionService {
    type Response = hyper::Response<TrackedResponse>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn call(&self, request: hyper::Request<Incoming>) -> Self::Future {
        self.counters.requests_read.fetch_add(1, Ordering::Relaxed);
        let (head, body) = request.into_parts();
        let (body, open) = self.tracker.track_request(body);
        let mut request = hyper::Request::from_parts(head, Body::new(body));
        request.extensions_mut().insert(self.connection.clone());
        let router = self.app.router();
        Box::pin(async move {
            let response = router.oneshot(request).await.unwrap_or_else(|e| match e {});
            Ok(response.map(|body| open.track_response(body)))
        })
    }
}
