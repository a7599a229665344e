//! The TLS for a server of other software, such as a syslog receiver or a KMIP server.
//!
//! Such a server often has a single self-signed certificate (see RFC 5425, section 4.2.1). OpenSSL
//! marks that as a CA and gives it no host name, so path validation alone would refuse it.

use std::io;
use std::path::Path;
use std::sync::Arc;

use conclave_input::read_pem;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs;
use rustls::sign::SingleCertAndKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::material::parse_certified_key;

/// Trusts the certificates in `ca`. `identity` has the client's certificate and its private key.
///
/// # Errors
/// If a file is unreadable or malformed.
pub fn load_foreign_server_tls(
    ca: &Path,
    identity: Option<(&Path, &Path)>,
) -> io::Result<ClientConfig> {
    let trust = ServerTrust::new(read_certificates(ca)?).map_err(|error| unusable(ca, error))?;
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust));
    let Some((cert, key)) = identity else { return Ok(builder.with_no_client_auth()) };
    let chain = read_pem(cert).map_err(io::Error::other)?;
    let private = read_pem(key).map_err(io::Error::other)?;
    let own = parse_certified_key(chain.as_bytes(), private.as_bytes()).map_err(|error| {
        io::Error::other(format!("{} and {}: {error}", cert.display(), key.display()))
    })?;
    Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))))
}

fn read_certificates(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let text = read_pem(path).map_err(io::Error::other)?;
    let certificates: Result<_, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    certificates.map_err(|error| unusable(path, error))
}

fn unusable(path: &Path, error: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}

/// Accepts a certificate that a trusted CA has issued for the host, or a trusted certificate itself.
#[derive(Debug)]
struct ServerTrust {
    trusted: Vec<CertificateDer<'static>>,
    paths: Arc<WebPkiServerVerifier>,
}

impl ServerTrust {
    fn new(trusted: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        trusted.iter().try_for_each(|certificate| roots.add(certificate.clone()))?;
        let provider = Arc::new(aws_lc_rs::default_provider());
        let paths = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
        Ok(Self { trusted, paths: paths.map_err(|error| Error::General(error.to_string()))? })
    }
}

impl ServerCertVerifier for ServerTrust {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.paths.verify_server_cert(presented, intermediates, host, ocsp, now) {
            Err(Error::InvalidCertificate(error))
                if is_about_role_or_name(&error) && self.trusted.contains(presented) =>
            {
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.paths.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.paths.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.paths.supported_verify_schemes()
    }
}

/// Path validation reports these errors only after the dates have passed their check.
fn is_about_role_or_name(error: &CertificateError) -> bool {
    match error {
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => true,
        CertificateError::Other(other) => {
            matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};

    use super::*;

    fn parameters(hosts: &[&str], is_ca: IsCa, last_year: i32) -> CertificateParams {
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        let mut parameters = CertificateParams::new(hosts).unwrap();
        (parameters.is_ca, parameters.not_after) = (is_ca, date_time_ymd(last_year, 1, 1));
        parameters
    }

    fn accepts(trusted: &CertificateDer<'static>, presented: &CertificateDer<'_>) -> bool {
        let trust = ServerTrust::new(vec![trusted.clone()]).unwrap();
        let host = "siem".try_into().unwrap();
        trust.verify_server_cert(presented, &[], &host, &[], UnixTime::now()).is_ok()
    }

    #[test]
    fn a_self_signed_certificate_counts_only_if_listed_and_current() {
        for is_ca in [IsCa::Ca(BasicConstraints::Unconstrained), IsCa::NoCa] {
            let [listed, other, expired] = [3000, 3000, 2000].map(|year| {
                let key = KeyPair::generate().unwrap();
                parameters(&[], is_ca, year).self_signed(&key).unwrap().der().clone()
            });
            assert!(accepts(&listed, &listed));
            assert!(!accepts(&listed, &other));
            assert!(!accepts(&expired, &expired));
        }
    }

    #[test]
    fn an_issued_certificate_must_name_the_host() {
        let key = KeyPair::generate().unwrap();
        let ca = parameters(&[], IsCa::Ca(BasicConstraints::Unconstrained), 3000);
        let trusted = ca.self_signed(&key).unwrap().der().clone();
        let issuer = Issuer::new(ca, key);
        for (host, is_accepted) in [("siem", true), ("other", false)] {
            let key = KeyPair::generate().unwrap();
            let issued = parameters(&[host], IsCa::NoCa, 3000).signed_by(&key, &issuer).unwrap();
            assert_eq!(accepts(&trusted, issued.der()), is_accepted, "{host}");
        }
    }
}
