//! The certificates that a store may have: those of the system's CAs, and of `AWS_CA_BUNDLE`.
//!
//! The bundle adds to the system's CAs, although the `aws` command replaces them. People set the
//! variable to reach Conclave's own AWS endpoint, and must still reach Amazon S3.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use conclave_pki::{PEM_ADVICE, count_unread_certificates};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};

/// The sources of trusted certificates.
#[derive(Debug, Default)]
pub(super) struct TrustSettings {
    /// `AWS_CA_BUNDLE`.
    pub(super) bundle: Option<PathBuf>,
    /// `AWS_PROXY_CA_CERTIFICATE`, in PEM.
    pub(super) proxy_ca: Option<String>,
    /// `SSL_CERT_FILE`, which replaces the system's CAs.
    pub(super) system_file: Option<PathBuf>,
    /// `SSL_CERT_DIR`, which replaces the system's CAs too.
    pub(super) system_folders: Option<OsString>,
    /// `AWS_DISABLE_SYSTEM_CERTIFICATES`.
    pub(super) ignores_system: bool,
}

/// A machine without any CA is no error, because the endpoint may not use TLS.
pub(super) fn tls_config(settings: &TrustSettings) -> io::Result<ClientConfig> {
    let mut trusted = system_certificates(settings)?;
    if let Some(path) = &settings.bundle {
        trusted.extend(read_certificates("AWS_CA_BUNDLE", path)?);
    }
    if let Some(pem) = &settings.proxy_ca {
        trusted.extend(parse_certificates("AWS_PROXY_CA_CERTIFICATE", pem)?);
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let algorithms = provider.signature_verification_algorithms;
    Ok(ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(StoreVerifier { roots, trusted, algorithms }))
        .with_no_client_auth())
}

fn system_certificates(settings: &TrustSettings) -> io::Result<Vec<CertificateDer<'static>>> {
    if settings.ignores_system {
        return Ok(Vec::new());
    }
    let Some(file) = &settings.system_file else {
        return Ok(rustls_native_certs::load_native_certs().certs);
    };
    let mut certificates = read_certificates("SSL_CERT_FILE", file)?;
    for folder in settings.system_folders.iter().flat_map(std::env::split_paths) {
        certificates.extend(rustls_native_certs::load_certs_from_paths(None, Some(&folder)).certs);
    }
    Ok(certificates)
}

fn read_certificates(variable: &str, path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let pem = conclave_input::read_pem(path);
    let pem = pem.map_err(|error| io::Error::other(format!("{variable}: {error}")))?;
    parse_certificates(&format!("{variable}: {}", path.display()), &pem)
}

fn parse_certificates(source: &str, pem: &str) -> io::Result<Vec<CertificateDer<'static>>> {
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok);
    let certificates = Vec::from_iter(certificates);
    let fault = match count_unread_certificates(pem.as_bytes()) {
        0 if certificates.is_empty() => {
            "has no PEM certificate; give the CA's certificate".to_owned()
        }
        0 => return Ok(certificates),
        unread => format!("has {unread} certificates that cannot be read; {PEM_ADVICE}"),
    };
    Err(io::Error::other(format!("{source} {fault}")))
}

/// The usual verification, which also accepts a trusted certificate as the server's own.
/// `openssl req -x509` marks a self-signed certificate as a CA, and webpki refuses a CA as a server.
#[derive(Debug)]
struct StoreVerifier {
    roots: RootCertStore,
    trusted: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for StoreVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        let (roots, algorithms) = (&self.roots, self.algorithms.all);
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            roots,
            intermediates,
            now,
            algorithms,
        ) {
            // webpki has checked the dates before this error.
            Err(error) if is_ca_as_server(&error) => {
                if !self.trusted.iter().any(|trusted| trusted[..] == leaf[..]) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
            }
            outcome => outcome?,
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn is_ca_as_server(error: &rustls::Error) -> bool {
    let rustls::Error::InvalidCertificate(CertificateError::Other(other)) = error else {
        return false;
    };
    matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}
