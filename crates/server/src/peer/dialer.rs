//! Channels to other nodes, with an exchange of proofs after the TLS handshake.
//!
//! The certificate shows only the name of a node. The proofs show whether the node is *open* (holds
//! a root key that this node holds too) or *sealed* (holds no root key). Each caller chooses a
//! `RequiredProof`. Raft always requires an open node.
//!
//! The certificate must also name an allowed region, unless the caller chooses `any_region`. A node
//! with a revoked certificate is called only to ask for a recovery.

use std::io;
use std::sync::Arc;

use conclave_crypto::Key;
use conclave_kms::certificates::CertificateStatus;
use conclave_pki::{ClusterName, Identity, NodeName, peer_identity};
use conclave_replica::PeerDialer;
use conclave_seal::{DomainId, EpochNumber};
use conclave_transport::{
    CONNECT_TIMEOUT, Certificates, IsolatableStream, connect_tls, lazy_channel, wait_while_isolated,
};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsStream;
use tonic::transport::{Channel, Endpoint};

use crate::peer::credentials::Credentials;
use crate::peer::proven_stream::ProvenStream;

/// The proof required from the dialled node, in addition to its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequiredProof {
    /// Sealed nodes are accepted too.
    None,
    /// The node must prove to be open, on the connection itself.
    Open,
    /// The node must sign with the identity key of the domain, which all open nodes have. The
    /// dialling node needs no valid root key, so a new or removed node can use this proof.
    Domain(DomainId),
}

/// Dials the peer listeners of other nodes.
#[derive(Clone)]
pub(crate) struct Dialer {
    certificates: Arc<Certificates>,
    pub(crate) cluster: ClusterName,
    credentials: Arc<Credentials>,
    /// Whether the connections ignore the isolation of a drill.
    is_exempt: bool,
    checks_region: bool,
    checks_revocation: bool,
}

impl Dialer {
    pub(crate) fn new(
        certificates: Arc<Certificates>,
        cluster: ClusterName,
        credentials: Arc<Credentials>,
    ) -> Self {
        Self {
            certificates,
            cluster,
            credentials,
            is_exempt: false,
            checks_region: true,
            checks_revocation: true,
        }
    }

    /// Returns a dialer whose connections work during a drill. The dialer has no root key, so the
    /// connections cannot carry Raft.
    pub(crate) fn exempt_from_isolation(certificates: &Arc<Certificates>) -> Self {
        let identity = certificates.active().material.identity().clone();
        let credentials = Arc::new(Credentials::new(identity.name().to_owned()));
        let cluster = identity.cluster().clone();
        Self { is_exempt: true, ..Self::new(Arc::clone(certificates), cluster, credentials) }
    }

    /// Returns a dialer with `root` as its only root key, regardless of the node's own root keys.
    pub(crate) fn with_root(&self, epoch: EpochNumber, root: Key) -> Self {
        let credentials = Credentials::new(self.credentials.name().to_owned());
        credentials.insert(epoch, root);
        Self { credentials: Arc::new(credentials), ..self.clone() }
    }

    /// Returns a dialer for the nodes of another group, which would count a proof of this group's root
    /// key as false. They have no record of a certificate that this group has renewed, and accept it
    /// only with a proof of the identity key.
    pub(crate) fn without_root(&self) -> Self {
        let credentials = Credentials::new(self.credentials.name().to_owned());
        let needs_proof = self.certificates.active().material.identity().is_from_issuing_ca();
        if needs_proof && let Some(identity) = self.credentials.identity_key() {
            credentials.set_identity_key(identity);
        }
        Self { credentials: Arc::new(credentials), ..self.clone() }
    }

    /// Returns a dialer that also reaches nodes outside the allowed regions. Use the dialer only to
    /// ask for public facts.
    pub(crate) fn any_region(&self) -> Self {
        Self { checks_region: false, ..self.clone() }
    }

    /// Like [`Self::any_region`], and also reaches revoked nodes. Use the dialer only to ask for
    /// statements that operators have signed.
    pub(crate) fn any_certificate(&self) -> Self {
        Self { checks_revocation: false, ..self.any_region() }
    }

    /// Returns a lazy channel to the node `name`. Each connection uses the currently active
    /// certificates, and fails without the required proof.
    pub(crate) fn channel(
        &self,
        name: &str,
        addr: &str,
        required: RequiredProof,
    ) -> io::Result<Channel> {
        let name = name
            .parse::<NodeName>()
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let (dialer, target) = (self.clone(), addr.to_owned());
        lazy_channel(addr, move || dialer.clone().connect(name.clone(), target.clone(), required))
    }

    /// Connects to the node `name`, and returns the identity in the node's verified certificate.
    /// No proof backs the identity, so a certificate of an issuing CA needs a record.
    pub(crate) async fn fetch_identity(&self, name: &str, addr: &str) -> io::Result<Identity> {
        let peer = self.fetch_any_identity(name, addr).await?;
        let status = self.credentials.statuses.of(&peer).map_err(io::Error::other)?;
        status.unwrap_or(CertificateStatus::Good).require_good(&peer).map_err(io::Error::other)?;
        Ok(peer)
    }

    /// Like [`Self::fetch_identity`], also for a revoked or unrecorded certificate.
    pub(crate) async fn fetch_any_identity(&self, name: &str, addr: &str) -> io::Result<Identity> {
        let name = name.parse().map_err(io::Error::other)?;
        let stream = connect_tls(&self.certificates, &name, addr).await?;
        let peer = peer_identity(stream.get_ref().1.peer_certificates().unwrap_or_default());
        peer.map_err(io::Error::other)
    }

    async fn connect(
        self,
        name: NodeName,
        addr: String,
        required: RequiredProof,
    ) -> io::Result<ProvenStream<IsolatableStream<TlsStream<TcpStream>>>> {
        let Self { certificates, credentials, is_exempt, checks_region, checks_revocation, .. } =
            self;
        if !is_exempt {
            timeout(CONNECT_TIMEOUT, wait_while_isolated()).await?;
        }
        if required == RequiredProof::Open && credentials.roots().is_empty() {
            return Err(io::Error::other("this node is sealed"));
        }
        let mut stream = connect_tls(&certificates, &name, &addr).await?;
        let peer = peer_identity(stream.get_ref().1.peer_certificates().unwrap_or_default());
        let peer = peer.map_err(io::Error::other)?;
        if checks_revocation && credentials.statuses.is_revoked(&peer) {
            CertificateStatus::Revoked.require_good(&peer).map_err(io::Error::other)?;
        }
        if checks_region {
            credentials.regions.check_peer(&peer).map_err(io::Error::other)?;
        }
        let exchange = credentials.exchange_proofs(&mut stream, name.as_ref());
        let (proof, sealed) = timeout(CONNECT_TIMEOUT, exchange).await??;
        let is_accepted = match required {
            RequiredProof::None => true,
            RequiredProof::Open => credentials.accepts(&proof),
            RequiredProof::Domain(domain) => proof.proves_domain(domain),
        };
        if !is_accepted {
            // Raft treats a sealed node like a stopped process.
            let kind = match proof.claims_sealed() {
                true => io::ErrorKind::ConnectionRefused,
                false => io::ErrorKind::Other,
            };
            return Err(io::Error::new(kind, format!("{name} has not proved to be open")));
        }
        // A node that was removed keeps its old root key, and must not answer in place of a member.
        let is_proven = move || {
            (required != RequiredProof::Open || credentials.accepts(&proof))
                && (!checks_region || credentials.regions.check_peer(&peer).is_ok())
        };
        Ok(ProvenStream::new(IsolatableStream::new(stream, is_exempt), sealed, is_proven))
    }
}

impl PeerDialer for Dialer {
    fn dial(&self, name: &str, addr: &str) -> Channel {
        // Names and addresses come from checked records. Treat an invalid address as an unreachable
        // node.
        self.channel(name, addr, RequiredProof::Open).unwrap_or_else(|error| {
            tracing::error!(name, addr, %error, "cannot dial a member: its name or address is invalid");
            Endpoint::from_static("http://0.0.0.0:0").connect_lazy()
        })
    }
}
