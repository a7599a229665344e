//! CA bundles: several CA certificates of a cluster in a single file, for CA rotation.

use conclave_input::pem_text;
use rustls_pki_types::{CertificateDer, pem::PemObject};
use thiserror::Error;

use crate::{
    identity::{self, IdentityError},
    inspect::{PEM_ADVICE, count_unread_certificates},
    name::ClusterName,
};

/// The maximum size of a bundle. Every handshake may try every CA.
const CAS_MAX: usize = 8;

/// Concatenates the CA certificates in `pems`, in order and without duplicates.
///
/// # Errors
/// If a text is malformed, has no certificate or has an unreadable one, a certificate is not a
/// cluster CA, the CAs belong to different clusters, or the number of CAs is not 1 to 8.
pub fn bundle_cas<T: AsRef<str>>(pems: &[T]) -> Result<String, BundleError> {
    let mut cas: Vec<CertificateDer<'static>> = Vec::new();
    let mut cluster: Option<ClusterName> = None;
    for (number, pem) in (1..).zip(pems) {
        let mut is_empty = true;
        for certificate in CertificateDer::pem_slice_iter(&pem_text(pem.as_ref().as_bytes())) {
            let certificate = certificate.map_err(|_| BundleError::Pem)?;
            let parsed = identity::parse(&certificate).map_err(BundleError::Certificate)?;
            if !parsed.is_ca() {
                return Err(BundleError::NotCa);
            }
            let ca_cluster = identity::ca_cluster(&parsed).map_err(BundleError::Certificate)?;
            match &cluster {
                Some(first) if *first != ca_cluster => {
                    return Err(BundleError::Clusters { one: first.clone(), other: ca_cluster });
                }
                _ => cluster = Some(ca_cluster),
            }
            if !cas.contains(&certificate) {
                cas.push(certificate);
            }
            is_empty = false;
        }
        if count_unread_certificates(pem.as_ref().as_bytes()) > 0 {
            return Err(BundleError::Unread { number });
        }
        if is_empty {
            return Err(BundleError::NoCertificate { number });
        }
    }
    if cas.is_empty() || cas.len() > CAS_MAX {
        return Err(BundleError::Count(cas.len()));
    }
    Ok(cas.iter().map(|der| encode(der)).collect())
}

/// The readable certificates of `pem` in a single spelling, without comments and keys.
pub fn normalize_certificates(pem: &str) -> String {
    let text = pem_text(pem.as_bytes());
    CertificateDer::pem_slice_iter(&text).map_while(Result::ok).map(|der| encode(&der)).collect()
}

/// Why a CA bundle cannot be created.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum BundleError {
    /// Damaged PEM.
    #[error("a file is not intact PEM; copy the original file again")]
    Pem,
    /// The bundle would lack a CA of an input, counted from 1.
    #[error("file {number} has a certificate that cannot be read; {PEM_ADVICE}")]
    Unread { number: usize },
    /// An input, counted from 1, is empty, a key or not PEM.
    #[error("file {number} holds no PEM certificate; give the ca.pem of each CA")]
    NoCertificate { number: usize },
    /// The bundle would be empty or too large.
    #[error("cannot bundle {0} CAs; give 1 to {CAS_MAX} ca.pem files")]
    Count(usize),
    /// A client's or node's certificate.
    #[error("a certificate is not a CA certificate; give the ca.pem of each CA")]
    NotCa,
    /// A certificate is malformed or names no cluster.
    #[error("a certificate does not belong to a cluster's CA: {0}")]
    Certificate(#[source] IdentityError),
    /// The CAs belong to different clusters. The bundle would admit the nodes of both.
    #[error(
        "the CAs belong to different clusters, {one} and {other}; bundle only CAs of one cluster"
    )]
    Clusters { one: ClusterName, other: ClusterName },
}

/// Encodes a certificate as PEM, with lines of 64 characters (RFC 7468).
pub(crate) fn encode(der: &[u8]) -> String {
    pem::encode_config(
        &pem::Pem::new("CERTIFICATE", der),
        pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF),
    )
}
