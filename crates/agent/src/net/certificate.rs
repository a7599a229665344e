//! The certificate of a port with TLS.

use std::path::Path;

use conclave_input::time::now_ms;
use conclave_pki::ServerCertificate;

use crate::error::SetupError;

pub(crate) fn load_certificate(cert: &Path, key: &Path) -> Result<ServerCertificate, SetupError> {
    ServerCertificate::load(cert, key).map_err(|error| {
        SetupError::Invalid(format!(
            "cannot serve TLS with {} and {}: {error}",
            cert.display(),
            key.display()
        ))
    })
}

/// The words for a warning, if the certificate should be replaced.
pub(crate) fn describe_expiry(certificate: &ServerCertificate) -> Option<&'static str> {
    let now = (now_ms() / 1000).cast_signed();
    let state = if now > certificate.expiry.not_after { "has expired" } else { "expires soon" };
    (now > certificate.expiry.renew_after).then_some(state)
}
