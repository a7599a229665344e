//! The certificate of a port with TLS.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use conclave_input::time::now_ms;
use conclave_kms::calendar::{Facts, list_ends};
use conclave_pki::ServerCertificate;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::server::ResolvesServerCertUsingSni;

use crate::error::SetupError;
use crate::followed_file::{FileRole, FollowedFile};

/// The last usable pair stays, because people replace the two files one by one.
pub(crate) async fn open_certificate(
    protocol: &'static str,
    cert: PathBuf,
    key: PathBuf,
) -> FollowedFile<ServerCertificate> {
    let role = FileRole {
        protocol,
        without: "refusing all connections",
        kept_as: Some("certificate"),
        inspect: describe_expiry,
    };
    // Blocking: a followed file runs its loader on a neighbour's thread.
    let file = FollowedFile::new(cert, role, move |cert| load_certificate(cert, &key));
    file.loaded().await
}

/// The TLS of a port that has no certificate yet. Every handshake fails.
pub(crate) fn refusing_config() -> Arc<ServerConfig> {
    let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider has cipher suites for both versions")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(ResolvesServerCertUsingSni::new()));
    Arc::new(config)
}

fn load_certificate(cert: &Path, key: &Path) -> Result<ServerCertificate, SetupError> {
    ServerCertificate::load(cert, key).map_err(|error| {
        SetupError::Invalid(format!(
            "cannot serve TLS with {} and {}: {error}",
            cert.display(),
            key.display()
        ))
    })
}

/// The words for a warning, if the certificate should be replaced.
fn describe_expiry(certificate: &ServerCertificate) -> Option<&'static str> {
    let now_ms = now_ms();
    let rows =
        list_ends(&Facts { now_ms, listener: Some(certificate.lifetime), ..Facts::default() });
    // A CA that ends after a short-lived certificate may be due before it.
    let has_due_ca = (now_ms / 1000).cast_signed() > certificate.expiry.renew_after;
    let row = rows.first().filter(|row| row.is_due(now_ms) || has_due_ca)?;
    Some(if row.has_ended(now_ms) { "has expired; replace it" } else { "expires soon; replace it" })
}
