//! Channels to other nodes: mutual TLS, and the certificate must name the node that was meant.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use conclave_crypto::Key;
use conclave_pki::{ClusterName, ExpectedPeer, NodeName, peer_client_config, peer_server_name};
use conclave_replica::PeerDialer;
use conclave_seal::{DomainId, EpochNumber};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, TlsStream};
use tonic::transport::{Channel, Endpoint, Uri};

use crate::certificates::Certificates;
use crate::credentials::{Credentials, ProvenStream};

/// A connection that takes longer counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Pings find a peer that is gone.
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// Which nodes a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequiredProof {
    /// Sealed nodes as well.
    None,
    /// Only a node that proves to be open, on the connection itself.
    Open,
    /// Only a node that has the identity key of the domain. This node need not have a root key that counts.
    Domain(DomainId),
}

/// Dials the peer listeners of other nodes.
#[derive(Clone)]
pub(crate) struct Dialer {
    certificates: Arc<Certificates>,
    pub(crate) cluster: ClusterName,
    credentials: Arc<Credentials>,
}

impl Dialer {
    pub(crate) fn new(
        certificates: Arc<Certificates>,
        cluster: ClusterName,
        credentials: Arc<Credentials>,
    ) -> Self {
        Self { certificates, cluster, credentials }
    }

    /// A dialer that shows and accepts only this root key, whichever root keys the node holds.
    pub(crate) fn with_root(&self, epoch: EpochNumber, root: Key) -> Self {
        let credentials = Credentials::new(self.credentials.name().to_owned());
        credentials.insert(epoch, root);
        Self { credentials: Arc::new(credentials), ..self.clone() }
    }

    /// A channel to the node of that name, connected when it is first used. Each of its connections
    /// is made with the certificates in force then, and fails unless the node is in the state that `required` says.
    pub(crate) fn channel(
        &self,
        name: &str,
        addr: &str,
        required: RequiredProof,
    ) -> io::Result<Channel> {
        let name: NodeName = name.parse().map_err(invalid_input)?;
        // The scheme is http for tonic, which would otherwise bring TLS of its own.
        let endpoint = Endpoint::from_shared(format!("http://{addr}"))
            .map_err(invalid_input)?
            .connect_timeout(CONNECT_TIMEOUT)
            .initial_connection_window_size(8 * 1024 * 1024)
            .initial_stream_window_size(4 * 1024 * 1024)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_INTERVAL)
            .keep_alive_while_idle(true);
        let (addr, dialer) = (addr.to_owned(), self.clone());
        Ok(endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let (addr, dialer, name) = (addr.clone(), dialer.clone(), name.clone());
            async move {
                if required == RequiredProof::Open && dialer.credentials.roots().is_empty() {
                    return Err(io::Error::other("this node is sealed"));
                }
                let stream = TcpStream::connect(&addr).await?;
                stream.set_nodelay(true)?;
                let active = dialer.certificates.active();
                let expected = ExpectedPeer::Named(name.clone());
                let tls = peer_client_config(&active.material, &dialer.cluster, expected)
                    .map_err(invalid_input)?;
                let stream = TlsConnector::from(tls).connect(peer_server_name(), stream).await?;
                let mut stream = TlsStream::Client(stream);
                let credentials = &dialer.credentials;
                let (proof, sealed) =
                    credentials.exchange_proofs(&mut stream, name.as_ref()).await?;
                let is_accepted = match required {
                    RequiredProof::None => true,
                    RequiredProof::Open => credentials.accepts(&proof),
                    RequiredProof::Domain(domain) => proof.proves_domain(domain),
                };
                if !is_accepted {
                    // For Raft, a sealed node is as gone as a process that has ended.
                    let kind = match proof.claims_sealed() {
                        true => io::ErrorKind::ConnectionRefused,
                        false => io::ErrorKind::Other,
                    };
                    return Err(io::Error::new(kind, format!("{name} has not proved to be open")));
                }
                let credentials = Arc::clone(credentials);
                // A node that was removed keeps its old root key, and must not answer in place of a member.
                let is_proven =
                    move || required != RequiredProof::Open || credentials.accepts(&proof);
                Ok::<_, io::Error>(TokioIo::new(ProvenStream::new(stream, sealed, is_proven)))
            }
        })))
    }
}

fn invalid_input(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, error)
}

impl PeerDialer for Dialer {
    fn dial(&self, name: &str, addr: &str) -> Channel {
        // Names and addresses come from checked records; one that cannot be dialled is a node
        // that cannot be reached.
        self.channel(name, addr, RequiredProof::Open).unwrap_or_else(|error| {
            tracing::error!(name, addr, %error, "a member cannot be dialled");
            Endpoint::from_static("http://0.0.0.0:0").connect_lazy()
        })
    }
}
