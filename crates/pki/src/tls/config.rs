//! The TLS configurations: server and client for the API (client to node) and for peers (node to
//! node), and the server for clients with access keys.
//!
//! All use TLS 1.3 only, with aws-lc-rs, prefer the post-quantum hybrid X25519MLKEM768, and allow
//! no early data. Session resumption is off, because a resumed session would skip the certificate
//! checks and so survive an expiry or a reload.

use std::sync::Arc;

use rustls::{
    ClientConfig, ConfigBuilder, RootCertStore, ServerConfig,
    client::{Resumption, WantsClientCert},
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::SingleCertAndKey,
    version::TLS13,
};
use rustls_pki_types::{DnsName, ServerName};
use thiserror::Error;

use crate::{
    domain,
    identity::{Identity, IdentityKind},
    material::{TlsMaterial, TrustedCas},
    name::ClusterName,
    provider::provider,
    tls::verify::{
        AllowedPeers, ClientVerifier, ExpectedPeer, HostCheck, IdentityPolicy, ServerVerifier,
    },
};

const H2: &[u8] = b"h2";
const HTTP_1_1: &[u8] = b"http/1.1";

/// The configuration of the API listener. Accepts clients and nodes of `cluster` over HTTP/2,
/// HTTP/1.1, or HTTP/2 preceded by one or two [domain proofs](domain).
///
/// # Errors
/// If the local certificate is not a node certificate of `cluster`.
pub fn api_server_config(
    material: &TlsMaterial,
    cluster: &ClusterName,
) -> Result<Arc<ServerConfig>, ConfigError> {
    server_config(
        material,
        cluster,
        AllowedPeers::ClientOrNode,
        &[domain::LINK_ALPN, domain::ALPN, H2, HTTP_1_1],
    )
}

/// The configuration of the peer listener. Accepts only nodes of `cluster`, over HTTP/2.
///
/// # Errors
/// See [`api_server_config`].
pub fn peer_server_config(
    material: &TlsMaterial,
    cluster: &ClusterName,
) -> Result<Arc<ServerConfig>, ConfigError> {
    server_config(material, cluster, AllowedPeers::Node(ExpectedPeer::AnyNode), &[H2])
}

/// The configuration of the SigV4 listener. Asks for no client certificate. An AWS SDK gets
/// HTTP/1.1, as from AWS KMS, and only a gRPC client gets HTTP/2.
///
/// # Errors
/// If rustls lacks TLS 1.3.
pub fn sigv4_server_config(material: &TlsMaterial) -> Result<Arc<ServerConfig>, ConfigError> {
    server_config_with(
        material,
        WebPkiClientVerifier::no_client_auth(),
        &[domain::ALPN, HTTP_1_1, H2],
    )
}

/// The configuration for dialing a peer. The peer must be the `expected` node of `cluster`; the
/// address is not checked. Dial with [`peer_server_name`].
///
/// # Errors
/// See [`api_server_config`].
pub fn peer_client_config(
    material: &TlsMaterial,
    cluster: &ClusterName,
    expected: ExpectedPeer,
) -> Result<Arc<ClientConfig>, ConfigError> {
    check_local_identity(material, cluster)?;
    let mut config = client_config(
        material,
        HostCheck::None,
        IdentityPolicy { cluster: cluster.clone(), allowed: AllowedPeers::Node(expected) },
    )?;
    // The server name is a placeholder, so do not send it.
    config.enable_sni = false;
    Ok(Arc::new(config))
}

/// The configuration for dialing the API. The server's certificate must cover the dialed host and
/// name a node in the cluster of the local certificate.
///
/// # Errors
/// If rustls lacks TLS 1.3.
pub fn api_client_config(material: &TlsMaterial) -> Result<Arc<ClientConfig>, ConfigError> {
    let cluster = material.identity().cluster().clone();
    let policy = IdentityPolicy { cluster, allowed: AllowedPeers::Node(ExpectedPeer::AnyNode) };
    Ok(Arc::new(client_config(material, HostCheck::Dialed, policy)?))
}

/// The configuration for dialing the SigV4 listener without a certificate. The server's certificate
/// must cover the dialed host. Only the [domain proof](domain) then identifies the cluster.
///
/// # Errors
/// If rustls lacks TLS 1.3.
pub fn session_client_config(cas: &TrustedCas) -> Result<Arc<ClientConfig>, ConfigError> {
    let verifier = ServerVerifier::new(cas.0.clone(), HostCheck::Dialed, None);
    Ok(Arc::new(client_config_with(verifier, |builder| builder.with_no_client_auth())?))
}

/// The configuration of a client whose files are unusable. Every handshake fails.
///
/// # Errors
/// If rustls lacks TLS 1.3.
pub fn distrustful_client_config() -> Result<Arc<ClientConfig>, ConfigError> {
    let builder =
        ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13])?;
    Ok(Arc::new(builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth()))
}

/// A placeholder server name for dialing peers. The name is never sent or compared.
pub fn peer_server_name() -> ServerName<'static> {
    const NAME: &str = "peer.conclave.invalid";
    ServerName::DnsName(DnsName::try_from(NAME).expect("the constant is a DNS name"))
}

/// Why a configuration cannot be built.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum ConfigError {
    /// The local certificate belongs to a different cluster.
    #[error(
        "this node's certificate is {own}, but the cluster is configured as {cluster}; \
         correct the cluster's name, or issue a certificate with {cluster}'s CA"
    )]
    Cluster { own: Identity, cluster: ClusterName },
    /// The local certificate is a client certificate.
    #[error(
        "{own} is not a node certificate; issue a certificate with `conclave pki issue node NAME`"
    )]
    NotNode { own: Identity },
    /// rustls refused the protocol version.
    #[error("TLS cannot be set up: {0}; this build lacks an algorithm, use a released one")]
    Tls(#[from] rustls::Error),
}

fn check_local_identity(material: &TlsMaterial, cluster: &ClusterName) -> Result<(), ConfigError> {
    let own = material.identity();
    if own.cluster() != cluster {
        return Err(ConfigError::Cluster { own: own.clone(), cluster: cluster.clone() });
    }
    if own.kind() != IdentityKind::Node {
        return Err(ConfigError::NotNode { own: own.clone() });
    }
    Ok(())
}

fn server_config(
    material: &TlsMaterial,
    cluster: &ClusterName,
    allowed: AllowedPeers,
    protocols: &[&[u8]],
) -> Result<Arc<ServerConfig>, ConfigError> {
    check_local_identity(material, cluster)?;
    let policy = IdentityPolicy { cluster: cluster.clone(), allowed };
    let verifier = ClientVerifier::new(material.trust.clone(), policy);
    server_config_with(material, Arc::new(verifier), protocols)
}

fn server_config_with(
    material: &TlsMaterial,
    verifier: Arc<dyn ClientCertVerifier>,
    protocols: &[&[u8]],
) -> Result<Arc<ServerConfig>, ConfigError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(material.own.clone())));
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.max_early_data_size = 0;
    Ok(Arc::new(config))
}

fn client_config(
    material: &TlsMaterial,
    host: HostCheck,
    policy: IdentityPolicy,
) -> Result<ClientConfig, ConfigError> {
    let verifier = ServerVerifier::new(material.trust.clone(), host, Some(policy));
    let own = Arc::new(SingleCertAndKey::from(material.own.clone()));
    client_config_with(verifier, |builder| builder.with_client_cert_resolver(own))
}

fn client_config_with(
    verifier: ServerVerifier,
    authenticate: impl FnOnce(ConfigBuilder<ClientConfig, WantsClientCert>) -> ClientConfig,
) -> Result<ClientConfig, ConfigError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = authenticate(builder);
    config.alpn_protocols = vec![H2.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    Ok(config)
}
