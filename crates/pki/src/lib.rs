//! Certificates, SPIFFE identities and TLS configurations.
//!
//! The URI SAN of a certificate names exactly one client or node of a cluster:
//! `spiffe://<cluster>/client/<name>` or `spiffe://<cluster>/node/<name>`. [`CertificateAuthority`]
//! issues certificates, [`Identity`] parses the URI, and [`TlsMaterial`] loads the files.
//!
//! The four configurations ([`api_server_config`], [`peer_server_config`], [`api_client_config`],
//! [`peer_client_config`]) reject a wrong kind or cluster during the handshake, before any request
//! reaches our code.
//!
//! The crate opens no sockets, checks no revocation lists, and does not know the membership. A
//! removed node still has a valid certificate, so the peer listener rejects the node by name.
//! Issuing and loading take the time as an argument; only the handshake reads the system clock.

mod bundle;
mod connection_clock;
mod dates;
pub mod domain;
mod expiry;
mod files;
mod identity;
mod inspect;
mod issue;
pub mod issuing;
pub mod lineage;
mod material;
mod name;
mod path;
mod pem_content;
mod private_key_pem;
mod provider;
mod tls;

pub use bundle::{BundleError, bundle_cas, normalize_certificates};
pub use conclave_input::pem_text;
pub use connection_clock::{ConnectionClock, SENT_HEADER};
pub use expiry::{CaRole, Expiry, Lifetime};
pub use files::{FileError, read_private, write_private, write_public};
pub use identity::{Identity, IdentityError, IdentityKind, peer_identity};
pub use inspect::{
    CertificateSummary, InspectError, PEM_ADVICE, count_unread_certificates, inspect,
};
pub use issue::{
    BACKDATED_SECS, CertificateAuthority, CertificateRequest, DAYS_MAX, GeneratedRequest,
    HOSTS_MAX, IssueError, IssuedCertificate, create_ca, create_request, create_request_for,
};
pub use material::server_certificate::ServerCertificate;
pub use material::{
    MaterialError, TlsFileKind, TlsFiles, TlsMaterial, TlsPem, TrustedCas, is_for_host,
    parse_certified_key, verify_certificate,
};
pub use name::{ClusterName, NameError, NodeName, PrincipalName, RegionName};
pub use path::{CaChainError, ChainError, Flaw, check_ca_chain, mask_certificate};
pub use pem_content::PemContent;
pub use private_key_pem::PrivateKeyPem;
pub use tls::config::{
    ConfigError, api_client_config, api_server_config, distrustful_client_config,
    peer_client_config, peer_server_config, peer_server_name, session_client_config,
    sigv4_server_config,
};
pub use tls::expired::watch_for_expired;
pub use tls::foreign_server::{load_foreign_server_pins, load_foreign_server_tls};
pub use tls::pinned::{PinError, PinFile, PinnedKey};
pub use tls::verify::{CertificateRejection, ExpectedPeer, explain_handshake_error};
