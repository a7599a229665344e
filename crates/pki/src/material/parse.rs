//! Parses certificate files and key files, and recognizes the usual mix-ups of these files.

use std::path::Path;

use conclave_input::pem_text;
use rustls::{InconsistentKeys, sign::CertifiedKey};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use x509_parser::x509::X509Version;

use super::error::{MaterialError, TlsFileKind};
use crate::{
    files,
    identity::{self, Identity, peer_identity},
    path::mask_certificate,
    pem_content::PemContent,
    provider::provider,
};

/// Pairs a chain from any CA with the private key of its first certificate.
///
/// # Errors
/// If a text is malformed, or the key does not belong to the first certificate.
pub fn parse_certified_key(cert: &[u8], key: &[u8]) -> Result<CertifiedKey, MaterialError> {
    certified_key(certificates(cert, TlsFileKind::Certificate)?, private_key(key)?)
}

/// Reads a file of certificates, which has at least one.
pub(crate) fn read_certificates(
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, MaterialError> {
    certificates(&files::read(path)?, TlsFileKind::Certificate)
}

/// The certificates of a file: at least one.
pub(super) fn certificates(
    pem: &[u8],
    file: TlsFileKind,
) -> Result<Vec<CertificateDer<'static>>, MaterialError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem_text(pem)).collect();
    parsed.ok().filter(|all| !all.is_empty()).ok_or_else(|| {
        match PemContent::Certificate.find_substitute(pem) {
            Some(found) => MaterialError::NoCertificate { file, found },
            None => MaterialError::Certificates(file),
        }
    })
}

pub(super) fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, MaterialError> {
    // The parser's error could quote the key.
    PrivateKeyDer::from_pem_slice(&pem_text(pem)).map_err(|_| {
        PemContent::PrivateKey.find_substitute(pem).map_or(MaterialError::Key, MaterialError::NoKey)
    })
}

/// The identity in the first certificate of a local file.
///
/// A chain in another order is not sorted, because the same file serves curl, Prometheus and older
/// releases, which all take the first certificate.
pub(super) fn own_identity(chain: &[CertificateDer<'_>]) -> Result<Identity, MaterialError> {
    let is_ca = |der: &CertificateDer<'_>| identity::parse(der).is_ok_and(|it| it.is_ca());
    peer_identity(chain).map_err(|error| match chain.iter().position(|der| !is_ca(der)) {
        Some(0) => error.into(),
        Some(position) => MaterialError::Order { number: position + 1 },
        None => MaterialError::OnlyCa,
    })
}

/// Pairs a chain with the key of its first certificate.
pub(super) fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, MaterialError> {
    let key = provider().key_provider.load_private_key(key).map_err(|_| MaterialError::Key)?;
    let compare = |der: &CertificateDer<'static>| match identity::parse(der) {
        // webpki cannot read version 1, which other software still accepts.
        Ok(parsed) if parsed.version() == X509Version::V1 => {
            if key.public_key().is_some_and(|own| own.as_ref() == parsed.public_key().raw) {
                Ok(())
            } else {
                Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch))
            }
        }
        _ => CertifiedKey::new(vec![mask_certificate(der).into_owned()], key.clone()).keys_match(),
    };
    match compare(&chain[0]) {
        Ok(()) => Ok(CertifiedKey::new(chain, key)),
        Err(rustls::Error::InconsistentKeys(_)) => {
            Err(match chain.iter().position(|der| compare(der).is_ok()) {
                Some(position) => MaterialError::Order { number: position + 1 },
                None => MaterialError::KeyMismatch,
            })
        }
        Err(_) => Err(MaterialError::Certificates(TlsFileKind::Certificate)),
    }
}
