//! Human-readable certificate summaries for `conclave pki inspect`.

use conclave_input::pem_text;
use rcgen::PublicKeyData;
use rustls_pki_types::{CertificateDer, pem::PemObject};
use thiserror::Error;

use crate::identity::{self, Identity, IdentityError, hosts, printable, sha256};
use crate::issue::CertificateRequest;
use crate::pem_content::PemContent;

/// The unverified contents of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateSummary {
    /// The subject's distinguished name, control characters replaced.
    pub subject: String,
    /// The client or node identity; `None` for CAs and foreign certificates.
    pub identity: Option<Identity>,
    /// Serial number, in lower-case hexadecimal.
    pub serial: String,
    /// First second of validity, Unix time.
    pub not_before: i64,
    /// Last second of validity, Unix time.
    pub not_after: i64,
    /// DNS names and IP addresses.
    pub hosts: Vec<String>,
    /// Whether the certificate is a CA certificate.
    pub is_ca: bool,
    /// SHA-256 of the DER, in lower-case hexadecimal.
    pub sha256_fingerprint: String,
}

/// Describes every certificate in a PEM text, in order.
///
/// # Errors
/// If the text holds no certificate, or a certificate is malformed.
pub fn inspect(pem: &str) -> Result<Vec<CertificateSummary>, InspectError> {
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(&pem_text(pem.as_bytes()))
        .collect::<Result<_, _>>()
        .map_err(|_| InspectError::Pem)?;
    if certificates.is_empty() {
        let found = PemContent::Certificate.find_substitute(pem.as_bytes());
        return Err(found.map_or(InspectError::None, InspectError::Other));
    }
    certificates
        .iter()
        .enumerate()
        .map(|(index, der)| {
            summary(der).map_err(|source| InspectError::Certificate { number: index + 1, source })
        })
        .collect()
}

impl CertificateRequest {
    /// The *fingerprint* of the key: the SHA-256 of its SubjectPublicKeyInfo, in lower-case
    /// hexadecimal.
    pub fn key_sha256(&self) -> String {
        hex::encode(sha256(&self.0.subject_public_key_info()))
    }
}

/// The next step after [`count_unread_certificates`] has found any.
pub const PEM_ADVICE: &str = "each line -----BEGIN CERTIFICATE----- must stand alone, without \
    indentation or another label";

/// The number of certificates that a person sees in a PEM text, but that the parser skips. The
/// parser takes a section for a comment unless the first line is exact.
pub fn count_unread_certificates(pem: &[u8]) -> usize {
    let pem = pem_text(pem);
    let text = String::from_utf8_lossy(&pem);
    let count_lines = |start: &str| {
        let labels = text.split(start).skip(1).filter_map(|rest| rest.split('-').next());
        labels.filter(|label| label.ends_with("CERTIFICATE")).count()
    };
    let read = CertificateDer::pem_slice_iter(&pem).map_while(Result::ok).count();
    count_lines("-BEGIN ").max(count_lines("-END ")).saturating_sub(read)
}

/// Why certificates could not be described.
#[derive(Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum InspectError {
    /// Damaged PEM.
    #[error("the file is not intact PEM; copy it again from where it was issued")]
    Pem,
    /// The input contains no PEM certificate.
    #[error("the file holds no PEM certificate; {PEM_ADVICE}")]
    None,
    /// The input contains something else.
    #[error("the file holds no PEM certificate, but {0}")]
    Other(PemContent),
    /// A certificate is malformed.
    #[error("certificate {number} of the file: {source}")]
    Certificate {
        /// The position in the file, counted from 1.
        number: usize,
        source: IdentityError,
    },
}

fn summary(der: &CertificateDer<'_>) -> Result<CertificateSummary, IdentityError> {
    let certificate = identity::parse(der)?;
    Ok(CertificateSummary {
        subject: printable(&certificate.subject().to_string()),
        identity: Identity::from_parsed(&certificate).ok(),
        serial: identity::serial(&certificate)?,
        not_before: certificate.validity().not_before.timestamp(),
        not_after: certificate.validity().not_after.timestamp(),
        hosts: hosts(&certificate)?,
        is_ca: certificate.is_ca(),
        sha256_fingerprint: hex::encode(sha256(der)),
    })
}
