//! A listener that knows its clients by their public keys, and trusts no CA.
//!
//! The certificate only carries the key. Its issuer, names, dates and version are not checked, so a
//! renewal with the same key needs no new pin.

use std::path::Path;
use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    server::{
        NoServerSessionStorage,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use rustls_pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use webpki::RawPublicKeyEntity;

use crate::material::{MaterialError, read_certificates, server_certificate::ServerCertificate};
use crate::{identity, provider::provider};

/// The public key of a client, as a SubjectPublicKeyInfo in DER.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PinnedKey(Vec<u8>);

/// Why a file pins no key.
#[derive(Debug, thiserror::Error)]
pub enum PinError {
    /// The file is unreadable, or has no certificate.
    #[error(transparent)]
    File(#[from] MaterialError),
    /// Only the first of several certificates would count.
    #[error(
        "the file holds several certificates, which are not the chain of the first one; give each \
         client a file of its own"
    )]
    SeveralClients,
}

/// A PEM file with a client's certificate. The chain of its CAs may follow.
#[derive(Debug)]
pub struct PinFile {
    /// The key of the first certificate.
    pub key: PinnedKey,
    /// Whether a later certificate has the same name and another key. That can be the client's CA,
    /// but is more likely its next certificate.
    pub has_namesake: bool,
}

impl PinFile {
    /// Reads the file.
    ///
    /// # Errors
    /// If the file is unreadable or malformed, or has the certificates of several clients.
    pub fn load(path: &Path) -> Result<Self, PinError> {
        let certificates = read_certificates(path)?;
        let chain: Result<Vec<_>, _> = certificates.iter().map(identity::parse).collect();
        let chain = chain.map_err(MaterialError::from)?;
        if chain.windows(2).any(|pair| pair[0].issuer().as_raw() != pair[1].subject().as_raw()) {
            return Err(PinError::SeveralClients);
        }
        let key = chain[0].public_key().raw;
        let has_namesake = chain.iter().any(|it| {
            it.subject().as_raw() == chain[0].subject().as_raw() && it.public_key().raw != key
        });
        Ok(Self { key: PinnedKey(key.to_vec()), has_namesake })
    }
}

impl PinnedKey {
    /// `None` if the certificate is malformed.
    pub fn of_certificate(certificate: &CertificateDer<'_>) -> Option<Self> {
        Some(Self(identity::parse(certificate).ok()?.public_key().raw.to_vec()))
    }
}

impl ServerCertificate {
    /// TLS 1.2 or 1.3 for clients that prove one of `keys`. The handshake of any other certificate
    /// fails with [`CertificateError::ApplicationVerificationFailure`].
    pub fn config_for_pinned_clients(&self, keys: Vec<PinnedKey>) -> Arc<ServerConfig> {
        let provider = provider();
        let verifier = PinVerifier { keys, algorithms: provider.signature_verification_algorithms };
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider has cipher suites for both versions")
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(Arc::clone(&self.config.cert_resolver));
        // A resumed session would skip the verifier.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Arc::new(config)
    }
}

#[derive(Debug)]
struct PinVerifier {
    keys: Vec<PinnedKey>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl PinVerifier {
    /// Signatures are verified with the pinned bytes themselves. A second parser of the certificate
    /// might find another key, and webpki's refuses the X.509 v1 that `openssl x509 -req` can write.
    fn find(&self, certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'_>, Error> {
        let presented = PinnedKey::of_certificate(certificate);
        let pinned = self.keys.iter().find(|key| Some(*key) == presented.as_ref());
        let pinned = pinned.ok_or(CertificateError::ApplicationVerificationFailure)?;
        Ok(pinned.0.as_slice().into())
    }
}

impl ClientCertVerifier for PinVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.find(end_entity).map(|_| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature_with_raw_key(message, &self.find(cert)?, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &self.find(cert)?, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The counterpart of [`verify_tls13_signature_with_raw_key`], which rustls lacks.
pub(super) fn verify_tls12_signature_with_raw_key(
    message: &[u8],
    key: &SubjectPublicKeyInfoDer<'_>,
    dss: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = RawPublicKeyEntity::try_from(key).map_err(|_| CertificateError::BadEncoding)?;
    // In TLS 1.2, a scheme names no curve, and so stands for several algorithms.
    let schemes = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == dss.scheme);
    for algorithm in schemes.flat_map(|(_, algorithms)| algorithms.iter()) {
        if key.verify_signature(*algorithm, message, dss.signature()).is_ok() {
            return Ok(HandshakeSignatureValid::assertion());
        }
    }
    Err(CertificateError::BadSignature.into())
}
