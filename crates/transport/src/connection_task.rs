//! The task of an incoming connection. The accept loop spawns a task per TCP connection, with a
//! *permit*: the connection's share of the listener's quotas.
//!
//! 1. The task runs the TLS handshake, and reads the peer's identity from the certificate. On
//!    the SigV4 listener, the peer stays anonymous.
//! 2. The permit moves from the quota for handshakes to the quota for authenticated connections.
//! 3. If the client asks through ALPN, the node sends a *domain proof*: a signature that shows that
//!    the node holds the secret keys of its Raft group, and not only a TLS key.
//! 4. The application may exchange proofs with the peer. Nodes use the exchange to show each other
//!    that they are unsealed, also across a link between two domains.
//! 5. hyper serves HTTP/1.1 or HTTP/2, within the client's fair share of processors and memory.
//!
//! The connection closes at once after a missed deadline, an eviction by a newer connection of the
//! same node, or a revocation by the application. Running requests get `DRAIN_TIMEOUT` to finish
//! after a shutdown, a request that was delayed in the network, or when the peer's proof or
//! certificate is no longer valid. If the application closes the connection after a response,
//! running requests keep their normal deadlines.

use std::convert::Infallible;
use std::future::{poll_fn, ready};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant, SystemTime};

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::IntoResponse;
use conclave_pki::{ConnectionClock, Identity, domain, peer_identity, watch_for_expired};
use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout_at;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::server::TlsStream;
use tracing::{debug, warn};

use crate::app::App;
use crate::certificates::ActiveTls;
use crate::connection::{AnonymousConnection, Connection, DelayCheck, RemoteAddress, quota_name};
use crate::counters::ListenerCounters;
use crate::dial::peer::explain;
use crate::fair_share::FairShare;
use crate::isolation::{IsolatableStream, wait_while_isolated};
use crate::permits::{ConnectionPermit, Permits};
use crate::profile::{CONNECTIONS_PER_NODE_MAX, IDLE_TIMEOUT, Profile};
use crate::proxy::ProxyReader;
use crate::shutdown::shutdown_requested;
use crate::timeouts::{DeadlineTracker, TrackedResponse, TrackedStream};
use crate::write_coalescer::coalesce_writes;

/// Applies to the TLS handshake, and again to each exchange of proofs.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest header list of a request, in bytes. Conclave's longest header is the request id.
const HEADERS_MAX: u32 = 16 * 1024;
/// Streams that the peer reset and this node has not handled yet (CVE-2023-44487).
const PENDING_RESETS_MAX: usize = 64;
/// The limit on stream resets after protocol errors of the peer.
const LOCAL_RESETS_MAX: usize = 256;
/// How long running requests may take after a graceful shutdown begins.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval and the timeout of HTTP/2 pings, which detect a dead peer.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const DEADLINE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often the peer's certificate is checked again. A TLS reload triggers a check too.
const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The least age at which a wrongly refused peer is asked to reconnect. Clients do not retry on a
/// connection that closes before its first response.
const RECONNECT_AFTER: Duration = Duration::from_secs(5);

pub(crate) struct ConnectionTask<A> {
    pub(crate) profile: Profile,
    pub(crate) remote: RemoteAddress,
    /// For an address that must send no PROXY header.
    pub(crate) header_check: Option<Arc<ProxyReader>>,
    pub(crate) tls: watch::Receiver<Arc<ActiveTls>>,
    pub(crate) app: Arc<A>,
    pub(crate) counters: Arc<ListenerCounters>,
    pub(crate) stop: watch::Receiver<bool>,
}

impl<A: App> ConnectionTask<A> {
    pub(crate) async fn run(
        mut self,
        stream: TcpStream,
        mut permit: ConnectionPermit,
        permits: &Permits,
    ) {
        wait_while_isolated().await;
        let Some(stream) = self.handshake(stream).await else { return };
        let (chain, identity) = self.peer_certificate(&stream).unzip();
        let was_refused = identity.as_ref().is_some_and(|peer| self.app.is_refused(peer));
        let is_accepted = match &identity {
            Some(peer) if peer.node().is_some() => {
                permit.accept(&quota_name(peer, was_refused), CONNECTIONS_PER_NODE_MAX)
            }
            Some(peer) => permit.accept(&quota_name(peer, was_refused), permits.quota.per_client()),
            None => self.profile.is_anonymous && permit.accept("", permits.quota.strangers()),
        };
        self.counters.open.store(permits.accepted() as u64, Ordering::Relaxed);
        if is_accepted {
            let evicted = permit.evicted();
            tokio::select! {
                () = self.serve(stream, chain, identity, was_refused, &mut permit) => {}
                () = evicted => {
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
        let deadline = tokio::time::Instant::now() + HANDSHAKE_TIMEOUT;
        if let Some(proxy) = &self.header_check
            && timeout_at(deadline, proxy.refuses(&stream, self.remote.client)).await == Ok(true)
        {
            self.counters.handshake_failures.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        let config = Arc::clone((self.profile.tls)(&self.tls.borrow_and_update()));
        let config = self.app.own_tls().unwrap_or(config);
        let (mut accepting, app, remote) =
            (TlsAcceptor::from(config).accept(stream), &self.app, self.remote);
        let handshaking = poll_fn(|cx| {
            let (polled, expired) = watch_for_expired(|| Pin::new(&mut accepting).poll(cx));
            if let Some(peer) = expired {
                app.on_expired_certificate(peer, remote);
            }
            polled
        });
        match timeout_at(deadline, handshaking).await {
            Ok(Ok(stream)) => return Some(stream),
            Ok(Err(error)) => debug!(%remote, error = %explain(error), "TLS handshake failed"),
            Err(_) => debug!(%remote, "TLS handshake timed out"),
        }
        self.counters.handshake_failures.fetch_add(1, Ordering::Relaxed);
        None
    }

    fn peer_certificate(
        &self,
        stream: &TlsStream<TcpStream>,
    ) -> Option<(Vec<CertificateDer<'static>>, Arc<Identity>)> {
        let chain = stream.get_ref().1.peer_certificates()?;
        let chain: Vec<_> = chain.iter().map(|it| it.clone().into_owned()).collect();
        match peer_identity(&chain) {
            Ok(identity) => Some((chain, Arc::new(identity))),
            // Unreachable after the TLS verifier has accepted the chain, but refuse anyway.
            Err(error) => {
                warn!(remote = %self.remote, %error, "closing a connection: the verified certificate has no valid identity");
                None
            }
        }
    }

    async fn serve(
        &mut self,
        mut stream: TlsStream<TcpStream>,
        chain: Option<Vec<CertificateDer<'static>>>,
        identity: Option<Arc<Identity>>,
        was_refused: bool,
        permit: &mut ConnectionPermit,
    ) {
        let remote = self.remote;
        let session = stream.get_ref().1;
        let protocol = session.alpn_protocol();
        let wants_proof = matches!(protocol, Some(domain::ALPN | domain::LINK_ALPN));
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
        let exchange = async {
            let Some(identity) = &identity else { return Ok(None) };
            self.app.exchange_proofs(&mut stream, identity).await
        };
        let Ok(Ok(exchanged)) = tokio::time::timeout(HANDSHAKE_TIMEOUT, exchange).await else {
            debug!(%remote, "closing a connection: the peer sent no proof");
            return;
        };
        let (proof, revoked) = exchanged.unzip();
        let proof = proof.map(Arc::new);
        let proven = proof.clone().filter(|proof| self.app.accepts(proof));
        if proven.is_some() {
            permit.mark_proven();
        }
        let revoked = async {
            match revoked {
                Some(revoked) => revoked.await,
                None => std::future::pending().await,
            }
        };
        tokio::pin!(revoked);
        // A proof can become invalid, for example when the peer is removed from the cluster. The
        // connection must then close, because a proven connection is never evicted and would keep
        // its permit.
        let app = Arc::clone(&self.app);
        let accepted = identity.clone().filter(|_| !was_refused);
        let is_outdated = || {
            proven.as_ref().is_some_and(|proof| !app.accepts(proof))
                || accepted.as_ref().is_some_and(|peer| app.is_refused(peer))
        };
        // The application may only have lacked the record of a new certificate.
        let refused = identity.clone().filter(|_| was_refused);
        let opened = Instant::now();
        let is_accepted_by_now = || {
            refused
                .as_ref()
                .is_some_and(|peer| opened.elapsed() > RECONNECT_AFTER && !app.is_refused(peer))
        };
        let tracker = DeadlineTracker::new(self.profile.timeouts, is_http_2);
        let stream = IsolatableStream::new(stream, false);
        let (stream, flusher) = coalesce_writes(TrackedStream::new(stream, &tracker));
        let stream = TokioIo::new(stream);
        let late = Arc::new(Notify::new());
        let go_away = Arc::new(Notify::new());
        let (authenticated, mut names) = mpsc::channel(1);
        let is_node = identity.as_ref().is_some_and(|peer| peer.node().is_some());
        let builder = self.http_builder(is_http_2, is_node && proven.is_none());
        let name = identity.as_ref().map_or("".into(), |peer| quota_name(peer, was_refused));
        let share = watch::Sender::new(self.profile.has_fair_shares.then(|| FairShare::of(&name)));
        let delay_check = DelayCheck { clock, late: Arc::clone(&late) };
        let service = ConnectionService {
            share: share.subscribe(),
            is_http_2,
            remote_end: match identity {
                Some(identity) => RemoteEnd::Certified(Connection {
                    identity,
                    remote,
                    remote_text: remote.to_string().into(),
                    was_refused,
                    delay_check,
                }),
                None => {
                    RemoteEnd::Anonymous(AnonymousConnection { remote, authenticated, delay_check })
                }
            },
            proof,
            go_away: Arc::clone(&go_away),
            app: Arc::clone(&self.app),
            counters: Arc::clone(&self.counters),
            tracker: Arc::clone(&tracker),
        };
        let connection = builder.serve_connection(stream, service);
        tokio::pin!(connection);

        let drained = app.wait_for_drain().fuse();
        tokio::pin!(drained);
        let mut ticks = tokio::time::interval(DEADLINE_CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut checked = Instant::now();
        let mut closing_since = None::<Instant>;
        let mut is_stranger = self.profile.is_anonymous;
        let ended = loop {
            let event = poll_when_woken(async {
                tokio::select! {
                    biased;
                    () = &mut revoked => ConnectionEvent::Revoked,
                    () = shutdown_requested(&mut self.stop), if closing_since.is_none() => ConnectionEvent::Close,
                    () = late.notified(), if closing_since.is_none() => ConnectionEvent::Close,
                    () = go_away.notified() => ConnectionEvent::GoAway,
                    () = &mut drained => ConnectionEvent::GoAway,
                    Some(name) = names.recv(), if is_stranger => ConnectionEvent::Authenticated(name),
                    _ = ticks.tick() => ConnectionEvent::Tick,
                }
            });
            // The stream ignores hyper's flushes, so flush here when hyper has no more work.
            let serving = poll_fn(|cx| match connection.as_mut().poll(cx) {
                Poll::Pending => match flusher.poll_send(cx) {
                    Poll::Ready(Err(error)) => Poll::Ready(Err(error.into())),
                    _ => Poll::Pending,
                },
                ended => ended,
            });
            let current_share = share.borrow().clone();
            if let Some(share) = &current_share {
                let group = permit.name().and_then(|name| app.quota_group(name));
                share.join(group);
                permit.join(group);
            }
            let event = tokio::select! {
                biased;
                ended = FairShare::run(current_share.as_deref(), serving) => break ended,
                event = event => event,
            };
            let must_close = match event {
                ConnectionEvent::Revoked => return,
                ConnectionEvent::Close => true,
                ConnectionEvent::GoAway => {
                    connection.as_mut().graceful_shutdown();
                    false
                }
                ConnectionEvent::Authenticated(name) => {
                    is_stranger = false;
                    share.send_replace(Some(FairShare::of(&name)));
                    permit.rename(name);
                    false
                }
                ConnectionEvent::Tick => {
                    if let Some(timeout) = tracker.find_timeout() {
                        self.counters.timed_out.fetch_add(1, Ordering::Relaxed);
                        debug!(%remote, ?timeout, "closing a connection: the peer timed out");
                        return;
                    }
                    match closing_since {
                        Some(since) if since.elapsed() > DRAIN_TIMEOUT => return,
                        Some(_) => false,
                        None => {
                            if is_accepted_by_now() {
                                go_away.notify_one();
                            }
                            is_outdated()
                                || self.is_certificate_outdated(chain.as_deref(), &mut checked)
                        }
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

    /// Whether the peer's certificate has expired, or its CA was replaced, since the handshake.
    fn is_certificate_outdated(
        &mut self,
        chain: Option<&[CertificateDer<'static>]>,
        checked: &mut Instant,
    ) -> bool {
        let Some(chain) = chain else { return false };
        // Without a sender, no reload can happen.
        let replaced = self.tls.has_changed().unwrap_or(false);
        if !replaced && checked.elapsed() < CERTIFICATE_CHECK_INTERVAL {
            return false;
        }
        *checked = Instant::now();
        let active = Arc::clone(&self.tls.borrow_and_update());
        let trusted = active.material.check_still_trusted(chain, SystemTime::now());
        if let Err(error) = &trusted {
            self.counters.certificate_expired.fetch_add(1, Ordering::Relaxed);
            debug!(remote = %self.remote, %error, "closing a connection: the peer's certificate is no longer trusted");
        }
        trusted.is_err()
    }

    fn http_builder(
        &self,
        is_http_2: bool,
        is_unproven_node: bool,
    ) -> auto::Builder<TokioExecutor> {
        let Profile { streams_max, node_streams_max, .. } = self.profile;
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(if is_unproven_node { node_streams_max } else { streams_max })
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
            // hyper's timeout also runs between requests. `timeouts` limits a started head.
            .header_read_timeout(IDLE_TIMEOUT)
            // libmongocrypt finds `Content-Length` only by this spelling.
            .title_case_headers(true)
            .max_buf_size(HEADERS_MAX as usize);
        if is_http_2 { builder.http2_only() } else { builder.http1_only() }
    }
}

/// The rare events in the life of a connection.
enum ConnectionEvent {
    /// The future from `App::exchange_proofs` has completed, because this node was sealed. The
    /// connection closes at once.
    Revoked,
    /// A shutdown or a delayed request. The connection closes gracefully.
    Close,
    /// `App::closes_after` holds for an HTTP/2 response, or `App::wait_for_drain` has completed.
    /// The connection closes after its running requests.
    GoAway,
    /// An anonymous peer has sent its first request with valid credentials of this name.
    Authenticated(String),
    /// The periodic check of the deadlines, the peer's proof and the peer's certificate.
    Tick,
}

/// Gives `future` a waker of its own. Otherwise each request of a connection would poll the timers
/// and locks in `future`.
async fn poll_when_woken<T>(future: impl Future<Output = T>) -> T {
    FuturesUnordered::from_iter([future]).next().await.expect("the set has one future")
}

/// Sends the domain proof, bound to this connection by the TLS exporter. Returns the clock that
/// measures the transit time of the client's requests.
async fn prove_domain(
    app: &impl App,
    stream: &mut TlsStream<TcpStream>,
) -> std::io::Result<ConnectionClock> {
    let session = stream.get_ref().1;
    let exporter = session.export_keying_material([0; 32], domain::EXPORTER_LABEL, None);
    let exporter = exporter.map_err(std::io::Error::other)?;
    let proof = app.domain_proof(&exporter);
    // Start the clock before sending the proof, so the measurement misses no delay.
    let clock = ConnectionClock::start(&exporter);
    stream.write_all(&domain::encode_proof(&proof)).await?;
    stream.flush().await?;
    Ok(clock)
}

enum RemoteEnd {
    Certified(Connection),
    Anonymous(AnonymousConnection),
}

/// Routes the requests of a connection.
struct ConnectionService<A: App> {
    remote_end: RemoteEnd,
    /// Changes when an anonymous peer authenticates.
    share: watch::Receiver<Option<Arc<FairShare>>>,
    is_http_2: bool,
    proof: Option<Arc<A::Proof>>,
    go_away: Arc<Notify>,
    app: Arc<A>,
    counters: Arc<ListenerCounters>,
    tracker: Arc<DeadlineTracker>,
}

impl<A: App> hyper::service::Service<hyper::Request<Incoming>> for ConnectionService<A> {
    type Response = hyper::Response<TrackedResponse>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn call(&self, request: hyper::Request<Incoming>) -> Self::Future {
        self.counters.requests_read.fetch_add(1, Ordering::Relaxed);
        let (head, body) = request.into_parts();
        let (body, in_flight) = self.tracker.track_request(body);
        let mut request = hyper::Request::from_parts(head, Body::new(body));
        match &self.remote_end {
            RemoteEnd::Certified(peer) => drop(request.extensions_mut().insert(peer.clone())),
            RemoteEnd::Anonymous(peer) => drop(request.extensions_mut().insert(peer.clone())),
        }
        if let Some(proof) = &self.proof {
            request.extensions_mut().insert(Arc::clone(proof));
        }
        let share = self.share.clone();
        // An HTTP/1.1 request runs in the task of its connection, which already pays.
        let payer = share.borrow().clone().filter(|_| self.is_http_2);
        let Ok(permit) = payer.as_deref().map(FairShare::open_request).transpose() else {
            let refusal = StatusCode::SERVICE_UNAVAILABLE.into_response();
            return Box::pin(ready(Ok(refusal.map(|body| in_flight.track_response(body, None)))));
        };
        let (app, uri) = (Arc::clone(&self.app), request.uri().clone());
        let go_away = self.is_http_2.then(|| Arc::clone(&self.go_away));
        Box::pin(async move {
            let _permit = permit;
            // Pinned here, or `run` would hold a second copy of the future.
            let responding = pin!(app.respond(request));
            let mut response = FairShare::run(payer.as_deref(), responding).await?;
            if app.closes_after(uri.path(), &response) {
                if let Some(go_away) = go_away {
                    go_away.notify_one();
                } else {
                    let close = HeaderValue::from_static("close");
                    response.headers_mut().insert(header::CONNECTION, close);
                }
            }
            Ok(response.map(|body| in_flight.track_response(body, share.borrow().clone())))
        })
    }
}
