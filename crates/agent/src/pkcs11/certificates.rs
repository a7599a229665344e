//! The certificate chain of a key. Java shows no key without one.

use std::path::Path;

use conclave_pkcs11_wire::OBJECTS_MAX;
use conclave_pki::{PEM_ADVICE, count_unread_certificates};

use crate::error::SetupError;

const CERTIFICATES_MAX: usize = 8;
/// Keeps the description of all tokens within the library's limit.
const CHAIN_BYTES_MAX: usize = 32 * 1024;
// The private and the public key are objects too.
const _: () = assert!(CERTIFICATES_MAX + 2 <= OBJECTS_MAX);

/// A certificate, and the parts by which programs search for it. All are DER.
pub(super) struct Certificate {
    pub(super) der: Vec<u8>,
    pub(super) subject: Vec<u8>,
    pub(super) issuer: Vec<u8>,
    /// The content of the INTEGER.
    pub(super) serial: Vec<u8>,
    pub(super) spki: Vec<u8>,
}

/// Returns at least one certificate.
pub(super) fn read_chain(path: &Path) -> Result<Vec<Certificate>, SetupError> {
    let text = conclave_input::read_pem(path)?;
    let invalid = |problem: &str| SetupError::Invalid(format!("{} {problem}", path.display()));
    if count_unread_certificates(text.as_bytes()) > 0 {
        return Err(invalid(&format!("has a certificate that cannot be read; {PEM_ADVICE}")));
    }
    let sections = pem::parse_many(text.as_bytes()).ok();
    let chain = sections.and_then(|all| all.iter().map(parse).collect::<Option<Vec<_>>>());
    let chain = chain.filter(|chain| !chain.is_empty()).ok_or_else(|| {
        invalid("is not a chain; give a PEM file that has certificates and nothing else")
    })?;
    let bytes: usize = chain.iter().map(|certificate| certificate.der.len()).sum();
    if chain.len() > CERTIFICATES_MAX || bytes > CHAIN_BYTES_MAX {
        return Err(invalid(&format!(
            "has more than {CERTIFICATES_MAX} certificates or {CHAIN_BYTES_MAX} bytes of them; keep only the key's own chain"
        )));
    }
    Ok(chain)
}

fn parse(section: &pem::Pem) -> Option<Certificate> {
    let (rest, parsed) = x509_parser::parse_x509_certificate(section.contents()).ok()?;
    rest.is_empty().then(|| Certificate {
        der: section.contents().to_vec(),
        subject: parsed.subject().as_raw().to_vec(),
        issuer: parsed.issuer().as_raw().to_vec(),
        serial: parsed.raw_serial().to_vec(),
        spki: parsed.public_key().raw.to_vec(),
    })
}
