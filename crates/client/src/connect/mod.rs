//! Connects to one node: TCP, mutual TLS and the domain proof, within a single timeout.
//!
//! A *domain* is one Raft group with its keys. The *domain proof* is a node's signature over the
//! TLS exporter, with a key that only *open* (unsealed) nodes of the domain hold. The proof exposes
//! an impostor with a stolen TLS key. A *sealed* node sends an empty proof.
//!
//! The proof also starts the *connection clock*. Requests carry their send time on the clock, so a
//! node can refuse a request that was held back in the network.
//!
//! A [`ConnectError`] means that no byte of a request was sent. The retry loop relies on this type
//! to rule out an unknown outcome.

mod dialer;

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use conclave_pki::{
    ConnectionClock, SENT_HEADER,
    domain::{self, DomainId, ProofError},
    peer_identity,
};
use conclave_proto::{LEADER_DISTANCE_HEADER, v1::kms_server};
use conclave_transport::{DialError, LookupError, Resolver, TcpConnection};
use http::{Uri, uri::PathAndQuery};
use hyper_util::rt::TokioIo;
use parking_lot::RwLock;
use thiserror::Error;
use tokio::{io::AsyncReadExt, net::TcpStream};
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{self, ClientConfig, pki_types::ServerName},
};
use tonic::{Request, Status, metadata::AsciiMetadataValue, transport::Endpoint as Target};
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};
use tower::service_fn;

use self::dialer::CONNECT_TIMEOUT;
pub(crate) use self::dialer::Dialer;
use crate::{
    channel::{AttemptChannel, SendGate},
    endpoint::Endpoint,
    error::{ClientError, root_cause},
    recovery_time::{NodeChannel, RecoveryTime},
};

/// The silence after which a connection with a pending request gets an HTTP/2 ping.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout of a ping. A slow node acknowledges pings at once; a hanging node does not, so its
/// requests move to other nodes.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The wait before the first health check while a response is pending. It doubles up to
/// [`KEEP_ALIVE_INTERVAL`], so that many slow requests add little load to their node.
const HEALTH_CHECK_AFTER: Duration = Duration::from_millis(200);
/// Longer than a round trip between continents.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_millis(450);

/// A node's shorter way to the leader counts as nothing. A node measures rarely, so load could
/// otherwise drive all clients to the leader.
const FORWARDING_MIN: Duration = Duration::from_millis(15);

/// The replaceable TLS configuration for new connections.
#[derive(Clone)]
pub(crate) struct Tls(Arc<RwLock<Arc<ClientConfig>>>);

impl Tls {
    pub(crate) fn new(config: Arc<ClientConfig>) -> Self {
        Self(Arc::new(RwLock::new(with_protocol(config, domain::ALPN))))
    }

    pub(crate) fn replace(&self, config: Arc<ClientConfig>) {
        *self.0.write() = with_protocol(config, domain::ALPN);
    }

    fn connector(&self) -> TlsConnector {
        TlsConnector::from(Arc::clone(&self.0.read()))
    }
}

/// Adds an ALPN protocol that makes a node send its domain proof before HTTP/2 begins.
fn with_protocol(config: Arc<ClientConfig>, protocol: &[u8]) -> Arc<ClientConfig> {
    let mut config = Arc::unwrap_or_clone(config);
    config.alpn_protocols.insert(0, protocol.to_vec());
    Arc::new(config)
}

/// The conditions that a node must meet before receiving requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeRequirements {
    /// The domain that the node must prove to belong to.
    pub(crate) domain: Option<DomainId>,
    /// Whether to accept a sealed node, which cannot send a proof.
    pub(crate) allow_sealed: bool,
}

/// The two round trips on the way of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Distance {
    pub(crate) to_node: Duration,
    /// As the node reports. Zero for the leader, and for a node that reports nothing.
    pub(crate) node_to_leader: Duration,
    /// Whether the node has reported a way to the leader, however short.
    pub(crate) forwards: bool,
}

impl Distance {
    pub(crate) const UNKNOWN: Self =
        Self { to_node: Duration::MAX, node_to_leader: Duration::ZERO, forwards: true };

    pub(crate) fn to_leader_and_back(self) -> Duration {
        self.to_node.saturating_add(self.node_to_leader)
    }
}

/// The audit entry of a change has this header.
const USER_AGENT: &str = concat!("conclave/", env!("CARGO_PKG_VERSION"));

/// A channel to one node that connects on first use and reconnects after a failure.
pub(crate) struct Link {
    pub(crate) channel: NodeChannel,
    pub(crate) dialer: Arc<Dialer>,
    newest: Arc<RwLock<Option<ConnectionTimes>>>,
}

#[derive(Clone, Copy)]
struct ConnectionTimes {
    clock: ConnectionClock,
    tcp_handshake: Duration,
}

impl Link {
    /// How long the newest connection took before TLS. The node's kernel answers, so a busy node
    /// does not add to this time.
    pub(crate) fn tcp_handshake(&self) -> Option<Duration> {
        self.newest().map(|times| times.tcp_handshake)
    }

    fn newest(&self) -> Option<ConnectionTimes> {
        *self.newest.read()
    }

    /// Creates a request with the header for the send time. Before the first connection, the header
    /// is absent.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let clock = self.newest().map(|times| times.clock);
        if let Some(Ok(mut sent)) = clock.map(|clock| AsciiMetadataValue::try_from(clock.stamp())) {
            sent.set_sensitive(true);
            request.metadata_mut().insert(SENT_HEADER, sent);
        }
        request
    }

    /// Waits until the node leaves a health check unanswered. A node that is only busy with a slow
    /// request answers the checks.
    pub(crate) async fn until_unresponsive(&self) {
        let mut pause = HEALTH_CHECK_AFTER;
        loop {
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(KEEP_ALIVE_INTERVAL);
            let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
            let channel = AttemptChannel(self.channel.clone(), SendGate::default());
            let check = Box::pin(channel.unary(path, self.request(Bytes::new())));
            if tokio::time::timeout(HEALTH_CHECK_TIMEOUT, check).await.is_err() {
                return;
            }
        }
    }

    /// Asks whether the node is open and has a quorum. The error is the reason for people.
    pub(crate) async fn check_ready(&self) -> Result<Distance, String> {
        let looked_up = self.dialer.await_first_lookup(self.dialer.lookup_head_start()).await;
        looked_up.map_err(|error| ConnectError::of_lookup(error).to_string())?;
        let began = Instant::now();
        let request =
            self.request(HealthCheckRequest { service: kms_server::SERVICE_NAME.to_owned() });
        let mut health = HealthClient::new(self.channel.clone());
        match tokio::time::timeout(HEALTH_CHECK_TIMEOUT, health.check(request)).await {
            Ok(Ok(response)) if response.get_ref().status() == ServingStatus::Serving => {
                let header = response.metadata().get(LEADER_DISTANCE_HEADER);
                let micros = header.and_then(|value| value.to_str().ok()?.parse().ok());
                let reported = micros.map(Duration::from_micros);
                let node_to_leader =
                    reported.filter(|it| *it >= FORWARDING_MIN).unwrap_or_default();
                Ok(Distance {
                    to_node: began.elapsed(),
                    node_to_leader,
                    forwards: micros.is_some(),
                })
            }
            Ok(Ok(_)) => Err("the node is not ready; see `conclave status`".to_owned()),
            Ok(Err(status)) => Err(root_cause(&status)),
            Err(_) => Err("the node does not answer".to_owned()),
        }
    }
}

/// Creates the link to a node, without connecting.
pub(crate) fn link(
    dialer: &Arc<Dialer>,
    tls: &Tls,
    requirements: NodeRequirements,
    recovery_time: &Arc<RecoveryTime>,
) -> Result<Link, ClientError> {
    let endpoint = &dialer.endpoint;
    let unusable = || ClientError::Endpoint(endpoint.clone());
    // The connector handles TLS, so tonic dials plain http. Requests still use the https scheme.
    let dialled = endpoint.uri("http").map_err(|_| unusable())?;
    let origin = endpoint.uri("https").map_err(|_| unusable())?;
    let target = Target::new(dialled)
        .map_err(|_| unusable())?
        .origin(origin)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT);
    let server_name = ServerName::try_from(endpoint.host().to_owned()).map_err(|_| unusable())?;
    let tls = tls.clone();
    let shared_dialer = Arc::clone(dialer);
    let newest = Arc::new(RwLock::new(None));
    let shared = Arc::clone(&newest);
    let target = target.user_agent(USER_AGENT).expect("the version is a valid header value");
    let channel = target.connect_with_connector_lazy(service_fn(move |_: Uri| {
        let dialer = Arc::clone(&shared_dialer);
        let name = server_name.clone();
        let connector = tls.connector();
        let newest = Arc::clone(&shared);
        async move {
            let (stream, times) = connect(&dialer, name, &connector, requirements).await?;
            *newest.write() = Some(times);
            Ok::<_, ConnectError>(TokioIo::new(stream))
        }
    }));
    let is_proven = requirements.domain.is_some() && !requirements.allow_sealed;
    let recovery_time = is_proven.then(|| Arc::clone(recovery_time));
    Ok(Link { channel: NodeChannel { channel, recovery_time }, dialer: Arc::clone(dialer), newest })
}

/// A failure to connect to a node. No request was sent.
#[derive(Debug, Error)]
pub enum ConnectError {
    /// The lookup of the name, or the TCP connection, failed.
    #[error("cannot connect ({0}); {advice}", advice = advise(.0))]
    Tcp(#[source] io::Error),
    /// The TLS handshake failed.
    #[error("TLS was refused: {0}")]
    Tls(String),
    /// The node does not accept the certificate of this client.
    #[error(
        "the node refused this client's certificate ({0}); check that the cluster's CA issued the certificate, and that it has not expired (`conclave pki inspect`)"
    )]
    Refused(String),
    /// The node is not an open node of the client's domain.
    #[error("{0}")]
    Domain(ProofError),
    /// TCP and TLS took too long.
    #[error("no connection within {} s; check the network and that the node runs", CONNECT_TIMEOUT.as_secs())]
    Timeout,
}

impl ConnectError {
    /// A new variant would break the `match` of a program that uses this crate.
    pub(crate) fn of_lookup(error: LookupError) -> Self {
        Self::Tcp(error.into())
    }

    /// The status with which a channel reports this error.
    pub(crate) fn into_status(self) -> Status {
        Status::from_error(Box::new(self))
    }
}

fn advise(error: &io::Error) -> &'static str {
    match error.get_ref().is_some_and(|inner| inner.is::<LookupError>()) {
        true => "check the name, and the name servers in /etc/resolv.conf",
        false => "check that the node runs and that its address is right",
    }
}

async fn connect(
    dialer: &Dialer,
    name: ServerName<'static>,
    connector: &TlsConnector,
    requirements: NodeRequirements,
) -> Result<(TlsStream<TcpStream>, ConnectionTimes), ConnectError> {
    let NodeRequirements { domain, allow_sealed } = requirements;
    // The check belongs to the handshake, so a sealed node does not hide the name's other addresses.
    let handshake = |tcp: TcpConnection| {
        let name = name.clone();
        async move {
            let ProofStream { stream, exporter, proof } =
                open_stream(tcp.stream, name, connector, domain::ALPN).await?;
            let clock = ConnectionClock::start(&exporter);
            let times = ConnectionTimes { clock, tcp_handshake: tcp.round_trip };
            let proof = proof.unwrap_or_default();
            let message = domain::proof_message(&exporter);
            match domain.map_or(Ok(()), |domain| domain.verify_proof(&proof, &message)) {
                Err(ProofError::Sealed) if allow_sealed => Ok((stream, times)),
                checked => checked.map(|()| (stream, times)).map_err(ConnectError::Domain),
            }
        }
    };
    dialer.connect(handshake).await.map_err(dial_error)
}

/// A TLS connection before its first HTTP byte.
pub struct ProofStream {
    /// The connection.
    pub stream: TlsStream<TcpStream>,
    /// The TLS exporter, which binds a proof to this connection.
    pub exporter: [u8; 32],
    /// The node's domain proof, not yet verified. `None` if the node does not know the protocol.
    pub proof: Option<Vec<u8>>,
}

/// Connects with an ALPN `protocol` in which the node begins with its domain proof. The caller must
/// verify the proof.
///
/// # Errors
/// If TCP or TLS fails, or takes too long.
pub async fn connect_for_proof(
    endpoint: &Endpoint,
    config: Arc<ClientConfig>,
    protocol: &[u8],
) -> Result<ProofStream, ConnectError> {
    let name = ServerName::try_from(endpoint.host().to_owned());
    let name = name.map_err(|error| ConnectError::Tls(error.to_string()))?;
    let dialer = Dialer::new(endpoint.clone(), Resolver::system());
    let connector = TlsConnector::from(with_protocol(config, protocol));
    let handshake =
        |tcp: TcpConnection| open_stream(tcp.stream, name.clone(), &connector, protocol);
    dialer.connect(handshake).await.map_err(dial_error)
}

async fn open_stream(
    stream: TcpStream,
    name: ServerName<'static>,
    connector: &TlsConnector,
    protocol: &[u8],
) -> Result<ProofStream, ConnectError> {
    read_proof(connector.connect(name, stream).await.map_err(tls_error)?, protocol).await
}

/// The name in the certificate of the node at `endpoint`.
pub(crate) async fn node_name(dialer: &Dialer, tls: &Tls) -> Result<String, ConnectError> {
    let refused = |error: String| ConnectError::Tls(error);
    let name = dialer.endpoint.host().to_owned();
    let name = ServerName::try_from(name).map_err(|error| refused(error.to_string()))?;
    let any = NodeRequirements { domain: None, allow_sealed: true };
    let (stream, _) = connect(dialer, name, &tls.connector(), any).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    let identity = peer_identity(&chain).map_err(|error| refused(error.to_string()))?;
    Ok(identity.name().to_owned())
}

/// Reads the proof that precedes HTTP/2.
async fn read_proof(
    mut stream: TlsStream<TcpStream>,
    protocol: &[u8],
) -> Result<ProofStream, ConnectError> {
    let session = stream.get_ref().1;
    let exporter = session.export_keying_material([0; 32], domain::EXPORTER_LABEL, None);
    let exporter = exporter.map_err(|error| ConnectError::Tls(error.to_string()))?;
    if session.alpn_protocol() != Some(protocol) {
        return Ok(ProofStream { stream, exporter, proof: None });
    }
    // The first byte is the number of keys in the proof. With TLS 1.3, a node checks the client's
    // certificate after the client has finished the handshake, so a refusal arrives at this first
    // read.
    let keys = stream.read_u8().await.map_err(refusal_error)?;
    let mut proof = vec![0; usize::from(keys) * domain::SIGNED_KEY_LEN];
    stream.read_exact(&mut proof).await.map_err(ConnectError::Tcp)?;
    Ok(ProofStream { stream, exporter, proof: Some(proof) })
}

fn dial_error(error: DialError<ConnectError>) -> ConnectError {
    match error {
        DialError::Lookup(error) => ConnectError::of_lookup(error),
        DialError::Tcp(error) => ConnectError::Tcp(error),
        DialError::TcpTimeout(_) | DialError::HandshakeTimeout(_) => ConnectError::Timeout,
        DialError::Handshake(error) => error,
    }
}

/// The error of the first read, in which the node's verdict on the client arrives.
fn refusal_error(error: io::Error) -> ConnectError {
    let required = rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired);
    if error.get_ref().and_then(|inner| inner.downcast_ref()) == Some(&required) {
        return ConnectError::Tls(
            "this port demands a client certificate; for a token or temporary credentials, give the SigV4 listeners with --endpoints".to_owned(),
        );
    }
    match tls_error(error) {
        ConnectError::Tls(alert) => ConnectError::Refused(alert),
        error => error,
    }
}

/// Separates TLS errors, such as a rejected certificate, from network errors during the handshake.
fn tls_error(error: io::Error) -> ConnectError {
    let refused = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match refused {
        Some(refused) => ConnectError::Tls(conclave_pki::explain_handshake_error(refused)),
        None => ConnectError::Tcp(error),
    }
}
