//! The TLS verifiers: rustls verifies the chain, then we check the identity.
//!
//! Both checks run during the handshake, so a rejected party gets an alert before any request is
//! read. Only API clients check host names. Peers are dialed by address and identified by node
//! name.

use std::sync::Arc;

use rustls::{
    AlertDescription, CertificateError, DigitallySignedStruct, DistinguishedName, Error,
    OtherError, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::CryptoProvider,
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::{
    dates::day,
    identity::{Identity, IdentityError, IdentityKind},
    name::{ClusterName, NodeName},
};

/// The node that a peer connection must reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedPeer {
    /// Exactly the named node.
    Named(NodeName),
    /// Any node of the cluster, for use before the name is known.
    AnyNode,
}

/// Why a certificate with a valid chain was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum CertificateRejection {
    /// The certificate has no valid identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The certificate belongs to a different cluster.
    #[error(
        "{found} does not belong to cluster {wanted}; \
         use a certificate issued by {wanted}'s CA, or dial the other cluster"
    )]
    Cluster { found: Identity, wanted: ClusterName },
    /// A client certificate was presented where a node is required.
    #[error(
        "{found} is not a node; clients use the API's address, \
         nodes a certificate from `conclave pki issue node NAME`"
    )]
    NotNode { found: Identity },
    /// A different node answered at the dialed address.
    #[error("{found} answered where node {wanted} was expected; correct {wanted}'s address")]
    OtherNode { found: Identity, wanted: NodeName },
}

/// Describes a failed handshake for an operator, including the next step.
pub fn explain_handshake_error(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(problem) => explain_certificate(error, problem),
        Error::NoCertificatesPresented => {
            format!("the other side presented no certificate; {}", crate::identity::ISSUE_HINT)
        }
        Error::AlertReceived(
            alert @ (AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateRequired
            | AlertDescription::CertificateUnknown
            | AlertDescription::DecryptError
            | AlertDescription::UnknownCA
            | AlertDescription::UnsupportedCertificate),
        ) => format!(
            "the other side refused this side's certificate ({alert:?}); \
             check it with `conclave pki inspect`, and read the reason in the other side's log"
        ),
        _ => error.to_string(),
    }
}

fn explain_certificate(error: &Error, problem: &CertificateError) -> String {
    match problem {
        CertificateError::ExpiredContext { not_after, .. } => format!(
            "the other side's certificate expired on {}; \
             issue a new one with `conclave pki issue` and reload it there",
            day(i64::try_from(not_after.as_secs()).unwrap_or(i64::MAX))
        ),
        CertificateError::NotValidYetContext { not_before, .. } => format!(
            "the other side's certificate is valid only from {}; check both machines' clocks",
            day(i64::try_from(not_before.as_secs()).unwrap_or(i64::MAX))
        ),
        // A different CA with the same name shows up as a bad signature.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "the other side's certificate is from an unknown \
             CA; check that both sides use the same cluster's CA file"
                .to_owned()
        }
        CertificateError::NotValidForNameContext { .. } => format!(
            "{error}; dial the node by a name in its certificate, or issue it one with that name"
        ),
        CertificateError::Other(OtherError(other)) => {
            match other.downcast_ref::<CertificateRejection>() {
                Some(rejection) => rejection.to_string(),
                None => error.to_string(),
            }
        }
        _ => error.to_string(),
    }
}

/// The identities to accept after the chain is verified.
#[derive(Debug)]
pub(crate) struct IdentityPolicy {
    pub(crate) cluster: ClusterName,
    pub(crate) allowed: AllowedPeers,
}

#[derive(Debug)]
pub(crate) enum AllowedPeers {
    ClientOrNode,
    Node(ExpectedPeer),
}

impl IdentityPolicy {
    fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        self.check_identity(certificate)
            .map_err(|rejection| CertificateError::Other(OtherError(Arc::new(rejection))).into())
    }

    fn check_identity(&self, certificate: &CertificateDer<'_>) -> Result<(), CertificateRejection> {
        let found = Identity::from_der(certificate)?;
        if *found.cluster() != self.cluster {
            return Err(CertificateRejection::Cluster { found, wanted: self.cluster.clone() });
        }
        match &self.allowed {
            AllowedPeers::ClientOrNode => Ok(()),
            AllowedPeers::Node(_) if found.kind() != IdentityKind::Node => {
                Err(CertificateRejection::NotNode { found })
            }
            AllowedPeers::Node(ExpectedPeer::AnyNode) => Ok(()),
            AllowedPeers::Node(ExpectedPeer::Named(wanted)) if found.node() == Some(wanted) => {
                Ok(())
            }
            AllowedPeers::Node(ExpectedPeer::Named(wanted)) => {
                Err(CertificateRejection::OtherNode { found, wanted: wanted.clone() })
            }
        }
    }
}

/// Verifies the certificate of an incoming connection.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    pub(crate) chain: Arc<dyn ClientCertVerifier>,
    pub(crate) policy: IdentityPolicy,
}

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.chain.verify_client_cert(end_entity, intermediates, now)?;
        self.policy.check(end_entity)?;
        Ok(verified)
    }

    fn offer_client_auth(&self) -> bool {
        true
    }

    fn client_auth_mandatory(&self) -> bool {
        true
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chain.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}

/// Verifies the certificate of a dialed server.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) chain: Arc<WebPkiServerVerifier>,
    pub(crate) host: HostCheck,
    pub(crate) policy: IdentityPolicy,
}

/// Whether the certificate must cover the dialed host.
#[derive(Debug)]
pub(crate) enum HostCheck {
    /// The host name is checked.
    Dialed,
    /// The policy checks the node name instead. The fields serve to verify the chain.
    None { roots: Arc<RootCertStore>, provider: Arc<CryptoProvider> },
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match &self.host {
            HostCheck::Dialed => {
                self.chain.verify_server_cert(
                    end_entity,
                    intermediates,
                    server_name,
                    ocsp_response,
                    now,
                )?;
            }
            HostCheck::None { roots, provider } => verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(end_entity)?,
                roots,
                intermediates,
                now,
                provider.signature_verification_algorithms.all,
            )?,
        }
        self.policy.check(end_entity)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}
