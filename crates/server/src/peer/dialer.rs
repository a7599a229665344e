//! Channels to other nodes: mutual TLS, and the certificate must name the node that was meant.

use std::io;
use std::sync::Arc;

use conclave_crypto::Key;
use conclave_pki::{ClusterName, NodeName};
use conclave_replica::PeerDialer;
use conclave_seal::{DomainId, EpochNumber};
use conclave_transport::{Certificates, connect_tls, lazy_channel};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tonic::transport::{Channel, Endpoint};

use crate::peer::credentials::Credentials;
use crate::peer::proven_stream::ProvenStream;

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
        let name = name
            .parse::<NodeName>()
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let (dialer, target) = (self.clone(), addr.to_owned());
        lazy_channel(addr, move || dialer.clone().connect(name.clone(), target.clone(), required))
    }

    async fn connect(
        self,
        name: NodeName,
        addr: String,
        required: RequiredProof,
    ) -> io::Result<ProvenStream<TlsStream<TcpStream>>> {
        let Self { certificates, credentials, .. } = self;
        if required == RequiredProof::Open && credentials.roots().is_empty() {
            return Err(io::Error::other("this node is sealed"));
        }
        let mut stream = connect_tls(&certificates, &name, &addr).await?;
        let (proof, sealed) = credentials.exchange_proofs(&mut stream, name.as_ref()).await?;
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
        // A node that was removed keeps its old root key, and must not answer in place of a member.
        let is_proven = move || required != RequiredProof::Open || credentials.accepts(&proof);
        Ok(ProvenStream::new(stream, sealed, is_proven))
    }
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
