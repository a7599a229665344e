//! Raw TLS connections with certificates that the command line would reject, and access to a node's
//! metrics.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use conclave_input::time::{DAY, unix_time};
use conclave_pki::domain::{SIGNED_KEY_LEN, encode_proof};
use conclave_pki::{CertificateAuthority, create_ca};
use conclave_seal::proof::{Binding, EXPORTER_LABEL, FRAME_LEN, HeldRoots};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::time_provider::TimeProvider;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{AlertDescription, ClientConfig, Error, RootCertStore, ServerConfig};

/// A generous timeout that only a stuck test reaches.
pub const LONG: Duration = Duration::from_secs(20);

/// A certificate chain and private key from any CA.
#[derive(Clone)]
pub struct Certificate {
    pub cert_pem: String,
    pub key_pem: String,
}

impl Certificate {
    pub fn load(dir: &Path, name: &str) -> Self {
        Self {
            cert_pem: fs::read_to_string(dir.join(format!("{name}.pem"))).unwrap(),
            key_pem: fs::read_to_string(dir.join(format!("{name}.key"))).unwrap(),
        }
    }
}

/// A CA that signs any identity, unlike `conclave pki`.
pub struct Ca {
    pub cert_pem: String,
    pub key_pem: String,
}

impl Ca {
    pub fn of(pki: &Path) -> Self {
        let Certificate { cert_pem, key_pem } = Certificate::load(pki, "ca");
        CertificateAuthority::load(&cert_pem, &key_pem).unwrap();
        Self { cert_pem, key_pem }
    }

    /// Creates an unrelated CA with the name of `cluster`.
    pub fn new(cluster: &str) -> Self {
        let now = std::time::SystemTime::now();
        let issued = create_ca(&cluster.parse().unwrap(), 30, now).unwrap();
        Self {
            cert_pem: issued.certificate_pem.clone(),
            key_pem: issued.key_pem.expose().to_owned(),
        }
    }

    /// Issues a certificate with client and server usage, so only the identity can cause a
    /// rejection.
    pub fn issue(&self, uri: &str) -> Certificate {
        let now = SystemTime::now();
        self.issue_for(uri, now - DAY, now + DAY)
    }

    /// Like [`Self::issue`], with the given validity period.
    pub fn issue_for(&self, uri: &str, from: SystemTime, to: SystemTime) -> Certificate {
        let ca_key = KeyPair::from_pem(&self.key_pem).unwrap();
        let issuer = Issuer::from_ca_cert_pem(&self.cert_pem, ca_key).unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.subject_alt_names.push(SanType::URI(uri.try_into().unwrap()));
        // The region of the nodes of `conclave dev`.
        params.distinguished_name.push(rcgen::DnType::StateOrProvinceName, "local");
        params.not_before = from.into();
        params.not_after = to.into();
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &issuer).unwrap();
        Certificate { cert_pem: certificate.pem(), key_pem: key.serialize_pem() }
    }
}

pub const HTTP_1: &[u8] = b"GET /healthz HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
/// The HTTP/2 preface and an empty SETTINGS frame. A server responds with SETTINGS.
pub const HTTP_2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

pub fn http_1(path: &str) -> Vec<u8> {
    format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").into_bytes()
}

pub fn tls(certificate: Option<&Certificate>, ca: &Ca, protocol: &[u8]) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    for issuer in CertificateDer::pem_slice_iter(ca.cert_pem.as_bytes()) {
        roots.add(issuer.unwrap()).unwrap();
    }
    let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[&TLS13])
        .unwrap()
        .with_root_certificates(roots);
    let mut config = match certificate {
        None => config.with_no_client_auth(),
        Some(Certificate { cert_pem, key_pem }) => config
            .with_client_auth_cert(
                CertificateDer::pem_slice_iter(cert_pem.as_bytes()).map(Result::unwrap).collect(),
                PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).unwrap(),
            )
            .unwrap(),
    };
    config.alpn_protocols = vec![protocol.to_vec()];
    Arc::new(config)
}

/// A server configuration with the stolen TLS key of a node.
pub fn stolen_server_config(certificate: &Certificate, protocols: &[&str]) -> Arc<ServerConfig> {
    let chain = CertificateDer::pem_slice_iter(certificate.cert_pem.as_bytes());
    let key = PrivateKeyDer::from_pem_slice(certificate.key_pem.as_bytes()).unwrap();
    let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain.map(Result::unwrap).collect(), key)
        .unwrap();
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    Arc::new(config)
}

pub async fn connect(
    address: &str,
    certificate: Option<&Certificate>,
    ca: &Ca,
    request: &[u8],
) -> std::io::Result<TlsStream<TcpStream>> {
    let protocol: &[u8] = if request.starts_with(b"PRI") { b"h2" } else { b"http/1.1" };
    let stream = TcpStream::connect(address).await.unwrap();
    handshake(stream, tls(certificate, ca, protocol)).await
}

pub async fn handshake(
    stream: TcpStream,
    config: Arc<ClientConfig>,
) -> std::io::Result<TlsStream<TcpStream>> {
    let name = ServerName::try_from("127.0.0.1").unwrap();
    let handshake = TlsConnector::from(config).connect(name, stream);
    timeout(LONG, handshake).await.expect("a handshake that ends")
}

/// Connects from the source address 127.0.0.`host`.
pub async fn tcp_from(host: u8, address: &str) -> std::io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from(([127, 0, 0, host], 0)))?;
    socket.connect(address.parse().unwrap()).await
}

/// Connects, sends `request`, and returns the first bytes of the response.
pub async fn attempt(
    address: &str,
    certificate: Option<&Certificate>,
    ca: &Ca,
    request: &[u8],
) -> std::io::Result<Vec<u8>> {
    let mut stream = connect(address, certificate, ca, request).await?;
    stream.write_all(request).await?;
    stream.flush().await?;
    let mut response = vec![0; 64 * 1024];
    let bytes = timeout(LONG, stream.read(&mut response)).await.expect("a response or an end")?;
    response.truncate(bytes);
    Ok(response)
}

/// Asserts that the node rejects the certificate. A waiting client must get a TLS alert, and a
/// client that sends a request must get no response.
pub async fn refused(
    address: &str,
    certificate: Option<&Certificate>,
    ca: &Ca,
    who: &str,
    request: &[u8],
) {
    let mut received = connect(address, certificate, ca, request).await;
    if let Ok(stream) = &mut received {
        // In TLS 1.3, the client finishes the handshake before the server checks the client's
        // certificate.
        let read = timeout(LONG, stream.read(&mut [0; 1024])).await;
        let read = read.unwrap_or_else(|_| panic!("{who}: let in at {address}"));
        match read {
            Ok(bytes) => panic!("{who}: {bytes} bytes from {address}"),
            Err(error) => received = Err(error),
        }
    }
    let error = received.map(drop).unwrap_err();
    let alert = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    let expected = [
        AlertDescription::CertificateRequired,
        AlertDescription::UnknownCA,
        AlertDescription::AccessDenied,
        AlertDescription::BadCertificate,
        AlertDescription::CertificateUnknown,
        AlertDescription::DecryptError,
        AlertDescription::CertificateExpired,
    ];
    assert!(
        matches!(alert, Some(Error::AlertReceived(alert)) if expected.contains(alert)),
        "{who} at {address}: {error:?}"
    );

    match attempt(address, certificate, ca, request).await {
        Err(_) => {}
        Ok(response) => assert!(response.is_empty(), "{who} got a response: {response:?}"),
    }
}

pub async fn get(
    address: &str,
    certificate: Option<&Certificate>,
    ca: &Ca,
    path: &str,
) -> std::io::Result<String> {
    let request = http_1(path);
    let mut stream = connect(address, certificate, ca, &request).await?;
    stream.write_all(&request).await?;
    let mut response = Vec::new();
    timeout(LONG, stream.read_to_end(&mut response)).await.expect("a response that ends")?;
    Ok(String::from_utf8(response).unwrap())
}

/// A gRPC channel to the API, with any certificate.
pub fn channel(address: &str, certificate: &Certificate, ca: &Ca) -> tonic::transport::Channel {
    channel_with_proof(address, tls(Some(certificate), ca, b"h2"), None)
}

/// Like [`channel`], for a node whose clock is `ahead` of the machine's.
pub fn channel_ahead(
    address: &str,
    certificate: &Certificate,
    ca: &Ca,
    ahead: Duration,
) -> tonic::transport::Channel {
    #[derive(Debug)]
    struct ShiftedClock(Duration);
    impl TimeProvider for ShiftedClock {
        fn current_time(&self) -> Option<UnixTime> {
            Some(UnixTime::since_unix_epoch(unix_time() + self.0))
        }
    }
    let mut config = tls(Some(certificate), ca, b"h2");
    Arc::make_mut(&mut config).time_provider = Arc::new(ShiftedClock(ahead));
    channel_with_proof(address, config, None)
}

/// A channel to a peer listener, from a node that cannot prove to be open.
pub fn peer_channel(
    address: &str,
    certificate: &Certificate,
    ca: &Ca,
) -> tonic::transport::Channel {
    channel_with_proof(address, tls(Some(certificate), ca, b"h2"), Some(Arc::default()))
}

/// A channel to a peer listener, from the node `own.0` with a proof of the root keys `own.1`.
pub fn proving_channel(
    address: &str,
    certificate: &Certificate,
    ca: &Ca,
    own: (&'static str, HeldRoots),
) -> tonic::transport::Channel {
    channel_with_proof(address, tls(Some(certificate), ca, b"h2"), Some(Arc::new(own)))
}

fn channel_with_proof(
    address: &str,
    config: Arc<ClientConfig>,
    own: Option<Arc<(&'static str, HeldRoots)>>,
) -> tonic::transport::Channel {
    let connector = TlsConnector::from(config);
    let address = address.to_owned();
    tonic::transport::Endpoint::from_shared(format!("http://{address}"))
        .unwrap()
        .connect_with_connector_lazy(tower::service_fn(move |_: http::Uri| {
            let (address, connector, own) = (address.clone(), connector.clone(), own.clone());
            async move {
                let stream = TcpStream::connect(&address).await?;
                stream.set_nodelay(true)?;
                let name = ServerName::try_from("127.0.0.1").unwrap();
                let mut stream = connector.connect(name, stream).await?;
                if let Some(own) = own {
                    send_proof(&mut stream, &own).await?;
                }
                Ok::<_, std::io::Error>(hyper_util::rt::TokioIo::new(stream))
            }
        }))
}

/// Exchanges proofs with a peer. Without root keys, the frame is the frame of a sealed node.
async fn send_proof(
    stream: &mut TlsStream<TcpStream>,
    (name, roots): &(&'static str, HeldRoots),
) -> std::io::Result<()> {
    let exporter = stream.get_ref().1.export_keying_material([0; 32], EXPORTER_LABEL, None);
    let exporter = &exporter.map_err(std::io::Error::other)?;
    let frame = roots.frame(&Binding { exporter, from_client: true, name });
    stream.write_all(&[&frame[..], &encode_proof(&[])].concat()).await?;
    stream.flush().await?;
    timeout(LONG, read_proof(stream)).await.expect("a proof or an end").map(drop)
}

/// Reads the proof at the start of a peer connection.
pub async fn read_proof(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<Vec<u8>> {
    let mut proof = vec![0; FRAME_LEN + 1];
    stream.read_exact(&mut proof).await?;
    let mut keys = vec![0; usize::from(proof[FRAME_LEN]) * SIGNED_KEY_LEN];
    stream.read_exact(&mut keys).await?;
    Ok([proof, keys].concat())
}

/// A scrape of a node's Prometheus metrics.
pub struct Metrics(String);

impl Metrics {
    pub async fn read(address: &str, certificate: &Certificate, ca: &Ca) -> Self {
        Self(get(address, Some(certificate), ca, "/metrics").await.unwrap())
    }

    /// Scrapes the node `id`. Must not be called inside a runtime.
    pub fn of(cluster: &super::Cluster, id: &str) -> Self {
        let (own, ca) = (Certificate::load(&cluster.pki(), "dev"), Ca::of(&cluster.pki()));
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(Self::read(&cluster.node(id).api, &own, &ca))
    }

    pub fn value(&self, name: &str) -> u64 {
        self.find(name).unwrap_or_else(|| panic!("no {name} in {}", self.0))
    }

    pub fn find(&self, name: &str) -> Option<u64> {
        let line = self.0.lines().find_map(|line| line.strip_prefix(&format!("{name} ")))?;
        Some(line.trim().parse().unwrap())
    }
}
