//! The check of a syslog receiver's certificate.
//!
//! RFC 5425, section 4.2.1, lets a sender trust a single self-signed certificate. OpenSSL marks such
//! a certificate as a CA and gives it no host name, so path validation alone refuses the receiver.

use std::sync::Arc;

use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

/// Accepts a certificate that a trusted CA has issued for the host, or a trusted certificate itself.
#[derive(Debug)]
pub(super) struct ReceiverTrust {
    trusted: Vec<CertificateDer<'static>>,
    paths: Arc<WebPkiServerVerifier>,
}

impl ReceiverTrust {
    pub(super) fn new(trusted: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        trusted.iter().try_for_each(|certificate| roots.add(certificate.clone()))?;
        let provider = Arc::new(aws_lc_rs::default_provider());
        let paths = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
        Ok(Self { trusted, paths: paths.map_err(|error| Error::General(error.to_string()))? })
    }
}

impl ServerCertVerifier for ReceiverTrust {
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
        let trust = ReceiverTrust::new(vec![trusted.clone()]).unwrap();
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
