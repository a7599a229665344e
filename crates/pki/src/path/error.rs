//! Why a chain is invalid, in the words of a person who runs a CA.

use std::sync::Arc;

use rustls::{CertificateError, ExtendedKeyPurpose, OtherError};
use rustls_pki_types::{CertificateDer, UnixTime};
use thiserror::Error;
use x509_parser::certificate::X509Certificate;

use super::{
    certificate::{
        ALTERNATIVE_NAMES, BASIC_CONSTRAINTS, CRL_DISTRIBUTION_POINTS, DESCRIBED_BYTES_MAX,
        EXTENDED_KEY_USAGE, KEY_USAGE, NAME_CONSTRAINTS, describe_name,
    },
    flaw::Flaw,
    usage::Usage,
};
use crate::{dates::day, identity, name::truncated};

/// The extensions that webpki accepts as critical.
const KNOWN_EXTENSIONS: [&[u8]; 6] = [
    KEY_USAGE,
    ALTERNATIVE_NAMES,
    BASIC_CONSTRAINTS,
    NAME_CONSTRAINTS,
    CRL_DISTRIBUTION_POINTS,
    EXTENDED_KEY_USAGE,
];

/// The next step after most errors.
const REISSUE: &str = "have the certificate issued again; docs/guides/company-ca.md has the rules";

/// Why a chain leads to no trusted CA. All texts from certificates are short and printable.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum ChainError {
    #[error("it expired on {}", day(secs(*not_after)))]
    Expired { time: UnixTime, not_after: UnixTime },
    #[error("it is valid only from {}", day(secs(*not_before)))]
    NotYetValid { time: UnixTime, not_before: UnixTime },
    #[error(
        "the intermediate CA \"{ca}\" expired on {day}; put its successor into the certificate file"
    )]
    IssuerExpired { ca: String, day: String },
    #[error("the intermediate CA \"{ca}\" is valid only from {day}; check the clock")]
    IssuerNotYetValid { ca: String, day: String },
    #[error(
        "the issuer \"{issuer}\" is unknown; use the CA file of the CA that issued the certificate, \
         and append every intermediate CA to the certificate file"
    )]
    UnknownIssuer { issuer: String },
    #[error(
        "a CA has the issuer's name, but another key; use the CA file of the CA that issued the \
         certificate"
    )]
    BadSignature,
    #[error(
        "the name \"{name}\" is outside the name constraints of the CA \"{ca}\", which permit \
         names such as \"{base}\"; {REISSUE}"
    )]
    NotPermitted { name: String, ca: String, base: String },
    #[error(
        "the name \"{name}\" is not clearly outside \"{base}\", which the name constraints of the \
         CA \"{ca}\" exclude; {REISSUE}"
    )]
    Excluded { name: String, ca: String, base: String },
    #[error(
        "a DNS name, an IP address, an email address or another alternative name violates the name \
         constraints of a CA; {REISSUE}"
    )]
    OtherNameConstraint,
    #[error("{0}; {REISSUE}")]
    Flaw(Flaw),
    #[error(
        "the certificate \"{subject}\" has the unsupported critical extension {oid}; {REISSUE}"
    )]
    CriticalExtension { subject: String, oid: String },
    #[error("the extended key usage of the certificate \"{subject}\" lacks {usage}; {REISSUE}")]
    ExtendedKeyUsage { subject: String, usage: &'static str },
    #[error("the issuer \"{issuer}\" lacks CA:TRUE in its basic constraints; {REISSUE}")]
    IssuerIsNoCa { issuer: String },
    #[error("the certificate of a node or client has CA:TRUE in its basic constraints; {REISSUE}")]
    LeafIsCa,
    #[error("an intermediate CA has more CAs below it than its pathlen allows; {REISSUE}")]
    PathLength,
    #[error("the chain has more than 6 intermediate CAs; use a CA that is closer to the root")]
    TooLong,
    #[error("a certificate is signed with an unsupported algorithm, such as SHA-1; {REISSUE}")]
    Algorithm,
    #[error("a certificate is not well-formed X.509 of version 3; {REISSUE}")]
    Malformed,
    /// A rare error, with webpki's name for it.
    #[error("the chain is invalid ({0}); {REISSUE}")]
    Other(String),
}

impl ChainError {
    /// Translates an error of webpki, which never says which certificate of `chain` is at fault.
    pub(super) fn explain(
        error: webpki::Error,
        chain: &[CertificateDer<'_>],
        usage: Usage,
    ) -> Self {
        use webpki::Error as Webpki;

        let chain: Vec<_> = chain.iter().map_while(|der| identity::parse(der).ok()).collect();
        let Some(leaf) = chain.first() else { return Self::Malformed };
        let subject =
            |certificate: &X509Certificate<'_>| describe_name(certificate.subject().as_raw());
        let issuer =
            |certificate: &X509Certificate<'_>| describe_name(certificate.issuer().as_raw());
        let find = |is_at_fault: &dyn Fn(&X509Certificate<'_>) -> bool| {
            chain.iter().find(|it| is_at_fault(it)).map(subject).unwrap_or_default()
        };
        let start = |it: &X509Certificate<'_>| it.validity().not_before.timestamp();
        let end = |it: &X509Certificate<'_>| it.validity().not_after.timestamp();
        match error {
            Webpki::CertExpired { time, not_after } if end(leaf) == secs(not_after) => {
                Self::Expired { time, not_after }
            }
            Webpki::CertExpired { not_after, .. } => Self::IssuerExpired {
                ca: find(&|it| end(it) == secs(not_after)),
                day: day(secs(not_after)),
            },
            Webpki::CertNotValidYet { time, not_before } if start(leaf) == secs(not_before) => {
                Self::NotYetValid { time, not_before }
            }
            Webpki::CertNotValidYet { not_before, .. } => Self::IssuerNotYetValid {
                ca: find(&|it| start(it) == secs(not_before)),
                day: day(secs(not_before)),
            },
            Webpki::UnknownIssuer => {
                Self::UnknownIssuer { issuer: issuer(chain.last().unwrap_or(leaf)) }
            }
            Webpki::InvalidSignatureForPublicKey => Self::BadSignature,
            Webpki::NameConstraintViolation => Self::OtherNameConstraint,
            Webpki::UnsupportedCriticalExtension => Self::CriticalExtension {
                subject: find(&|it| unknown_critical_oid(it).is_some()),
                oid: chain.iter().find_map(unknown_critical_oid).unwrap_or_default(),
            },
            Webpki::RequiredEkuNotFoundContext(_) | Webpki::EmptyEkuExtension => {
                let subject = find(&|it| lacks_usage(it, usage));
                Self::ExtendedKeyUsage { subject, usage: usage.name() }
            }
            Webpki::EndEntityUsedAsCa => {
                let issues = |ca: &X509Certificate<'_>| {
                    chain.iter().any(|it| it.issuer().as_raw() == ca.subject().as_raw())
                };
                Self::IssuerIsNoCa { issuer: find(&|it| !it.is_ca() && issues(it)) }
            }
            Webpki::CaUsedAsEndEntity => Self::LeafIsCa,
            Webpki::PathLenConstraintViolated => Self::PathLength,
            Webpki::MaximumPathDepthExceeded => Self::TooLong,
            Webpki::UnsupportedSignatureAlgorithmContext(_)
            | Webpki::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => Self::Algorithm,
            Webpki::BadDer
            | Webpki::BadDerTime
            | Webpki::TrailingData(_)
            | Webpki::ExtensionValueInvalid
            | Webpki::UnsupportedCertVersion => Self::Malformed,
            other => Self::Other(truncated(&other.to_string())),
        }
    }
}

/// The variant of rustls decides the TLS alert that the other side receives.
impl From<ChainError> for rustls::Error {
    fn from(error: ChainError) -> Self {
        Self::InvalidCertificate(match error {
            ChainError::Expired { time, not_after } => {
                CertificateError::ExpiredContext { time, not_after }
            }
            ChainError::NotYetValid { time, not_before } => {
                CertificateError::NotValidYetContext { time, not_before }
            }
            ChainError::UnknownIssuer { .. } => CertificateError::UnknownIssuer,
            ChainError::BadSignature => CertificateError::BadSignature,
            ChainError::ExtendedKeyUsage { usage, .. } => {
                let required = match usage == Usage::Client.name() {
                    true => ExtendedKeyPurpose::ClientAuth,
                    false => ExtendedKeyPurpose::ServerAuth,
                };
                CertificateError::InvalidPurposeContext { required, presented: Vec::new() }
            }
            error => CertificateError::Other(OtherError(Arc::new(error))),
        })
    }
}

/// Unix seconds.
pub(crate) fn secs(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

fn unknown_critical_oid(certificate: &X509Certificate<'_>) -> Option<String> {
    let mut critical = certificate.extensions().iter().filter(|extension| extension.critical);
    let unknown = critical.find(|it| !KNOWN_EXTENSIONS.contains(&it.oid.as_bytes()))?;
    let is_short = unknown.oid.as_bytes().len() <= DESCRIBED_BYTES_MAX;
    is_short.then(|| truncated(&unknown.oid.to_id_string()))
}

fn lacks_usage(certificate: &X509Certificate<'_>, usage: Usage) -> bool {
    match (certificate.extended_key_usage(), usage) {
        (Ok(None), _) => false,
        (Ok(Some(found)), Usage::Client) => !found.value.client_auth,
        (Ok(Some(found)), Usage::Server) => !found.value.server_auth,
        (Err(_), _) => true,
    }
}
