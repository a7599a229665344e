//! Checks that the chain of an issuing CA leads to a trusted CA, before the CA has issued anything.
//!
//! webpki verifies only paths that begin with an end entity. This check only protects an operator
//! from a wrong file: each issued certificate later passes the full path validation.

use conclave_input::pem_text;
use rustls_pki_types::{CertificateDer, pem::PemObject};
use thiserror::Error;
use x509_parser::certificate::X509Certificate;

use super::{certificate::Certificate, constraints};
use crate::identity;

/// Why the chain of an issuing CA does not suit the trusted CAs.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CaChainError {
    /// A signature is wrong, or an issuer is missing or is no CA.
    #[error(
        "the certificate does not lead to a CA in your CA file; sign the request with the \
         cluster's CA, and append any intermediate certificates in order"
    )]
    Untrusted,
    /// The path length of an intermediate CA is too short.
    #[error("the path length of an intermediate CA forbids a further CA; sign with a higher CA")]
    IntermediatePathLength,
    /// The path length of the trusted CA is too short, for verifiers that check this length.
    #[error(
        "the path length of the CA in your CA file forbids an issuing CA, so OpenSSL and Go would \
         refuse the renewed nodes; give every node and client the result of `conclave pki \
         reissue-ca`, or leave --node-lifetime out"
    )]
    RootPathLength,
    /// A CA above forbids the subject of the issuing CA.
    #[error("{0}; sign the request with the permitted attributes at the start of the subject")]
    Constraint(String),
}

/// Checks signatures, path lengths and name constraints from the first certificate of `chain_pem` up to a CA
/// in `ca_file`. The path length of the trusted CA counts only `for_nodes`.
///
/// # Errors
/// [`CaChainError`].
pub fn check_ca_chain(
    ca_file: &[u8],
    chain_pem: &str,
    for_nodes: bool,
) -> Result<(), CaChainError> {
    let read = |pem: &[u8]| -> Vec<_> {
        CertificateDer::pem_slice_iter(&pem_text(pem)).map_while(Result::ok).collect()
    };
    let (trusted, chain) = (read(ca_file), read(chain_pem.as_bytes()));
    let trusted: Vec<_> = trusted.iter().filter_map(|der| identity::parse(der).ok()).collect();
    let chain: Vec<_> = chain.iter().map_while(|der| identity::parse(der).ok()).collect();
    for (position, certificate) in chain.iter().enumerate() {
        let allows_path = |issuer: &X509Certificate<'_>| {
            let constraints = issuer.basic_constraints().ok().flatten();
            let length = constraints.and_then(|it| it.value.path_len_constraint);
            length.is_none_or(|length| length as usize > position)
        };
        let roots: Vec<_> = trusted.iter().filter(|ca| has_signed(ca, certificate)).collect();
        if !roots.is_empty() {
            let is_allowed = !for_nodes || roots.iter().copied().all(allows_path);
            if !is_allowed {
                return Err(CaChainError::RootPathLength);
            }
            let mut above = chain[1..=position].iter().chain([roots[0]]);
            return above.try_for_each(|ca| check_names(ca, &chain[0]));
        }
        let issuer = chain.get(position + 1).filter(|it| it.is_ca() && has_signed(it, certificate));
        if !allows_path(issuer.ok_or(CaChainError::Untrusted)?) {
            return Err(CaChainError::IntermediatePathLength);
        }
    }
    Err(CaChainError::Untrusted)
}

fn check_names(ca: &X509Certificate<'_>, below: &X509Certificate<'_>) -> Result<(), CaChainError> {
    let [ca, below] = [ca.as_raw(), below.as_raw()].map(Certificate::parse);
    let (ca, below) = ca.zip(below).ok_or(CaChainError::Untrusted)?;
    constraints::check(&ca, &below).map_err(|error| CaChainError::Constraint(error.to_string()))
}

fn has_signed(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    issuer.subject().as_raw() == certificate.issuer().as_raw()
        && certificate.verify_signature(Some(issuer.public_key())).is_ok()
}
