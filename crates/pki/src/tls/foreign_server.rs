//! The TLS for a server of other software, such as a syslog receiver or a KMIP server.
//!
//! Such a server often has a certificate that path validation refuses: one that is marked as a CA,
//! names no host, or has X.509 version 1. So a certificate that is itself in the CA file pins the
//! server's key (see RFC 5425, section 4.2.1), and only its dates are checked.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use conclave_input::read_pem;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::sign::SingleCertAndKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use x509_parser::time::ASN1Time;

use super::pinned::verify_tls12_signature_with_raw_key;
use crate::identity;
use crate::material::parse_certified_key;
use crate::provider::provider;

/// Trusts the certificates in `ca`. `identity` has the client's certificate and its private key.
///
/// # Errors
/// If a file is unreadable or malformed.
pub fn load_foreign_server_tls(
    ca: &Path,
    identity: Option<(&Path, &Path)>,
) -> io::Result<ClientConfig> {
    let trust = ServerTrust::new(read_certificates(ca)?).map_err(|error| unusable(ca, error))?;
    let builder = ClientConfig::builder_with_provider(provider())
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

/// The SHA-256 fingerprints, in hex, of the certificates in `ca` that are valid at `now`. With
/// these, another TLS program can pin the same servers as [`load_foreign_server_tls`].
///
/// # Errors
/// If the file is unreadable or malformed, or has no such certificate.
pub fn load_foreign_server_pins(ca: &Path, now: UnixTime) -> io::Result<Vec<String>> {
    let fingerprints: Vec<String> = read_certificates(ca)?
        .iter()
        .filter_map(Pin::new)
        .filter(|pin| pin.check_dates(now).is_ok())
        .map(|pin| hex::encode(digest(&SHA256, &pin.certificate)))
        .collect();
    if fingerprints.is_empty() {
        return Err(unusable(ca, "it has no PEM certificate that is valid today"));
    }
    Ok(fingerprints)
}

fn read_certificates(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let text = read_pem(path).map_err(io::Error::other)?;
    let certificates: Result<_, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    certificates.map_err(|error| unusable(path, error))
}

fn unusable(path: &Path, error: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}

/// A trusted certificate, for the case that a server presents it as its own.
#[derive(Debug)]
struct Pin {
    certificate: CertificateDer<'static>,
    key: SubjectPublicKeyInfoDer<'static>,
    not_before: UnixTime,
    not_after: UnixTime,
}

impl Pin {
    /// `None` if the certificate is malformed.
    fn new(certificate: &CertificateDer<'static>) -> Option<Self> {
        let parsed = identity::parse(certificate).ok()?;
        let unix_time = |time: ASN1Time| {
            UnixTime::since_unix_epoch(Duration::from_secs(time.timestamp().max(0).unsigned_abs()))
        };
        Some(Self {
            certificate: certificate.clone(),
            key: parsed.public_key().raw.to_vec().into(),
            not_before: unix_time(parsed.validity().not_before),
            not_after: unix_time(parsed.validity().not_after),
        })
    }

    fn check_dates(&self, time: UnixTime) -> Result<(), Error> {
        if time < self.not_before {
            Err(CertificateError::NotValidYetContext { time, not_before: self.not_before }.into())
        } else if time > self.not_after {
            Err(CertificateError::ExpiredContext { time, not_after: self.not_after }.into())
        } else {
            Ok(())
        }
    }
}

/// Accepts a certificate that a trusted CA has issued for the host, or a trusted certificate itself.
#[derive(Debug)]
struct ServerTrust {
    pins: Vec<Pin>,
    paths: Arc<WebPkiServerVerifier>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerTrust {
    fn new(trusted: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let pins = trusted.iter().filter_map(Pin::new).collect();
        let mut roots = RootCertStore::empty();
        trusted.into_iter().try_for_each(|certificate| roots.add(certificate))?;
        let paths =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build();
        let paths = paths.map_err(|error| Error::General(error.to_string()))?;
        Ok(Self { pins, paths, algorithms: provider().signature_verification_algorithms })
    }

    fn find_pin(&self, presented: &CertificateDer<'_>) -> Option<&Pin> {
        self.pins.iter().find(|pin| pin.certificate[..] == presented[..])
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
        match self.find_pin(presented) {
            Some(pin) => pin.check_dates(now).map(|()| ServerCertVerified::assertion()),
            None => self.paths.verify_server_cert(presented, intermediates, host, ocsp, now),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.find_pin(certificate) {
            Some(pin) => {
                verify_tls12_signature_with_raw_key(message, &pin.key, signature, &self.algorithms)
            }
            None => self.paths.verify_tls12_signature(message, certificate, signature),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.find_pin(certificate) {
            Some(pin) => {
                verify_tls13_signature_with_raw_key(message, &pin.key, signature, &self.algorithms)
            }
            None => self.paths.verify_tls13_signature(message, certificate, signature),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.paths.supported_verify_schemes()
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
    fn an_issued_certificate_must_name_the_host_or_be_listed() {
        let key = KeyPair::generate().unwrap();
        let ca = parameters(&[], IsCa::Ca(BasicConstraints::Unconstrained), 3000);
        let trusted = ca.self_signed(&key).unwrap().der().clone();
        let issuer = Issuer::new(ca, key);
        for (host, is_accepted) in [("siem", true), ("other", false)] {
            let key = KeyPair::generate().unwrap();
            let issued = parameters(&[host], IsCa::NoCa, 3000).signed_by(&key, &issuer).unwrap();
            assert_eq!(accepts(&trusted, issued.der()), is_accepted, "{host}");
            assert!(accepts(issued.der(), issued.der()), "{host}");
        }
    }
}
