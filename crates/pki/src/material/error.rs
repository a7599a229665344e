//! The errors of loading TLS material.

use std::fmt;

use thiserror::Error;

use crate::{
    files::FileError,
    identity::{Identity, IdentityError, IdentityKind},
    path::ChainError,
    pem_content::PemContent,
};

/// Why TLS material cannot be used.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum MaterialError {
    /// A file could not be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// A file holds no readable certificate.
    #[error("the {0} file holds no intact PEM certificate; copy it again from where it was issued")]
    Certificates(TlsFileKind),
    /// A file holds something else than certificates.
    #[error("the {file} file holds no PEM certificate, but {found}")]
    NoCertificate { file: TlsFileKind, found: PemContent },
    /// The local certificate, counted from 1, is not the first one in its file.
    #[error(
        "the certificate file is in the wrong order: move its certificate {number} to the top, \
         and let the certificates of the CAs follow"
    )]
    Order { number: usize },
    /// The certificate file has only certificates of CAs.
    #[error(
        "the certificate file holds only the certificate of a CA; check whether it is swapped \
         with the CA file"
    )]
    OnlyCa,
    /// The CA file has only certificates of clients or nodes.
    #[error(
        "the CA file holds the certificate of a client or a node, and none of a CA; use the \
         cluster's ca.pem"
    )]
    NoCa,
    /// The key file holds something else than a plain private key.
    #[error("the key file holds no usable PEM private key, but {0}")]
    NoKey(PemContent),
    /// The key is missing or has an unknown type.
    #[error(
        "the key file holds no usable PEM private key; give the file issued with the certificate, without a passphrase"
    )]
    Key,
    /// The key does not match the certificate.
    #[error("the key does not match the certificate; give the two files issued together")]
    KeyMismatch,
    /// The key cannot sign a message.
    #[error(
        "the certificate's key cannot sign; use a certificate with a P-256, P-384, Ed25519 or \
         RSA key"
    )]
    Signing,
    /// The certificate has no valid identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A client certificate was given where a node certificate is required, or vice versa.
    #[error(
        "the certificate of {identity} is a {} certificate, which cannot be used here; \
         issue one with `conclave pki issue {} NAME`",
        identity.kind(), opposite_kind(identity.kind())
    )]
    Kind { identity: Box<Identity> },
    /// A reloaded certificate names a different node or client.
    #[error(
        "the new certificate names {found}, but this is {wanted}; \
         a name changes only with a restart: put {wanted}'s certificate back"
    )]
    IdentityChanged { found: Box<Identity>, wanted: Box<Identity> },
    /// A reloaded certificate names a different region.
    #[error(
        "the new certificate of {found} has the region {}, but this node has the region {}; {}",
        region_text(found),
        region_text(wanted),
        reissue_hint(wanted)
    )]
    RegionChanged { found: Box<Identity>, wanted: Box<Identity> },
    /// The certificate has expired.
    #[error("the certificate of {identity} expired on {day}; {}", expiry_hint(identity))]
    Expired { identity: Box<Identity>, day: String },
    /// The certificate is not valid yet, or the local clock is behind.
    #[error(
        "the certificate of {identity} is valid only from {day}; check this machine's clock, or {}",
        reissue_hint(identity)
    )]
    NotYetValid { identity: Box<Identity>, day: String },
    /// The chain does not lead to a trusted CA, or is not valid for the intended use.
    #[error("the certificate of {identity} does not verify against the CA file: {reason}")]
    Chain { identity: Box<Identity>, reason: Box<ChainError> },
    /// A clock before 1970 or after 9999.
    #[error("the clock is outside 1970 to 9999; set this machine's clock")]
    Clock,
}

/// The file that an error refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsFileKind {
    /// The trusted CAs.
    Ca,
    /// The local certificate.
    Certificate,
}

impl fmt::Display for TlsFileKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TlsFileKind::Ca => "CA",
            TlsFileKind::Certificate => "certificate",
        })
    }
}

fn opposite_kind(kind: IdentityKind) -> IdentityKind {
    match kind {
        IdentityKind::Client => IdentityKind::Node,
        IdentityKind::Node => IdentityKind::Client,
    }
}

fn region_text(identity: &Identity) -> &str {
    identity.region().map_or("(none)", AsRef::as_ref)
}

fn reissue_hint(identity: &Identity) -> String {
    let (kind, name) = (identity.kind(), identity.name());
    let region = identity.region().map(|region| format!(" --region {region}")).unwrap_or_default();
    format!("issue a new one with `conclave pki issue {kind} {name}{region}`")
}

/// The files do not tell who the client is, nor what the cluster's terms allow.
fn expiry_hint(identity: &Identity) -> String {
    let name = identity.name();
    match identity.kind() {
        IdentityKind::Node => reissue_hint(identity),
        IdentityKind::Client => format!(
            "ask an operator, whose `conclave doctor` names the way back. Usually that is a token \
             from `conclave certificate token {name} --replace`, with --person for a marked person. \
             Otherwise the share holders approve `conclave pki issue client {name}`; the offline CA \
             is the last resort"
        ),
    }
}
