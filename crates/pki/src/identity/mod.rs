//! Parses the SPIFFE identity of a certificate. A certificate must have exactly one URI, in a fixed
//! format. The subject of a node's certificate may also name the node's region, in the attribute
//! ST (stateOrProvinceName).
//!
//! A parsed identity is trustworthy only after the chain is verified. The TLS verifiers do both
//! steps.

use std::{fmt, net::IpAddr, sync::Arc};

use rustls_pki_types::CertificateDer;
use thiserror::Error;
use x509_parser::{
    certificate::X509Certificate, extensions::GeneralName, prelude::FromDer, x509::X509Name,
};

use crate::lineage::Lineage;
use crate::name::{ClusterName, NameError, NodeName, PrincipalName, RegionName, truncated};

/// Whether a certificate belongs to a client or a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum IdentityKind {
    /// Calls the API; never acts as a peer.
    Client,
    /// Serves the API and speaks to its peers.
    Node,
}

impl IdentityKind {
    fn as_str(self) -> &'static str {
        match self {
            IdentityKind::Client => "client",
            IdentityKind::Node => "node",
        }
    }
}

impl fmt::Display for IdentityKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The client or node that a certificate names, with the certificate and its serial number.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Identity {
    cluster: ClusterName,
    subject: Subject,
    region: Option<RegionName>,
    serial: String,
    certificate: Arc<[u8]>,
    /// Shared, because errors carry an identity.
    facts: Arc<IssuanceFacts>,
}

#[derive(PartialEq, Eq, Hash)]
struct IssuanceFacts {
    lineage: Lineage,
    issuer: String,
    is_from_issuing_ca: bool,
    tbs_sha256: [u8; 32],
    not_before: i64,
    not_after: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Subject {
    Client(PrincipalName),
    Node(NodeName),
}

impl Identity {
    /// Reads the identity of an end-entity certificate, without verifying the certificate.
    ///
    /// # Errors
    /// If the certificate is malformed, or does not have exactly one URI SAN (SPIFFE X.509-SVID,
    /// section 2) in the format `spiffe://<cluster>/(client|node)/<name>`, or names an invalid
    /// region for a node.
    pub fn from_der(certificate: &CertificateDer<'_>) -> Result<Self, IdentityError> {
        Self::from_parsed(&parse(certificate)?)
    }

    pub(crate) fn from_parsed(certificate: &X509Certificate<'_>) -> Result<Self, IdentityError> {
        let (cluster, subject) = parse_uri(only_uri(certificate)?)?;
        let region = match subject {
            Subject::Node(_) => region(certificate)?,
            Subject::Client(_) => None,
        };
        let serial = serial(certificate)?;
        let owner = match &subject {
            Subject::Client(name) => format!("client/{name}"),
            Subject::Node(name) => format!("node/{name}"),
        };
        let issuer = certificate.issuer().to_string();
        let facts = IssuanceFacts {
            lineage: Lineage::new(&owner, &serial),
            issuer: printable(&issuer).chars().take(ISSUER_CHARS_MAX).collect(),
            is_from_issuing_ca: is_issuing_ca(certificate.issuer()),
            tbs_sha256: sha256(certificate.tbs_certificate.as_ref()),
            not_before: certificate.validity().not_before.timestamp(),
            not_after: certificate.validity().not_after.timestamp(),
        };
        Ok(Self {
            region,
            cluster,
            subject,
            serial,
            facts: Arc::new(facts),
            certificate: certificate.as_raw().into(),
        })
    }

    /// The cluster named in the certificate.
    pub fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    /// Client or node.
    pub fn kind(&self) -> IdentityKind {
        match self.subject {
            Subject::Client(_) => IdentityKind::Client,
            Subject::Node(_) => IdentityKind::Node,
        }
    }

    /// The principal's or node's name.
    pub fn name(&self) -> &str {
        match &self.subject {
            Subject::Client(name) => name.as_ref(),
            Subject::Node(name) => name.as_ref(),
        }
    }

    /// The node's name, if this is a node.
    pub fn node(&self) -> Option<&NodeName> {
        match &self.subject {
            Subject::Node(name) => Some(name),
            Subject::Client(_) => None,
        }
    }

    /// The principal's name, if this is a client.
    pub fn principal(&self) -> Option<&PrincipalName> {
        match &self.subject {
            Subject::Client(name) => Some(name),
            Subject::Node(_) => None,
        }
    }

    /// The node's region. `None` for a client, and for a node certificate without a region.
    pub fn region(&self) -> Option<&RegionName> {
        self.region.as_ref()
    }

    /// The DNS names and IP addresses in the certificate, for messages.
    pub fn hosts(&self) -> Vec<String> {
        let der = CertificateDer::from(&self.certificate[..]);
        parse(&der)
            .and_then(|parsed| hosts(&parsed))
            .expect("the identity was read from these names")
    }

    /// The certificate's serial number in lower-case hexadecimal, without leading zero bytes.
    pub fn serial(&self) -> &str {
        &self.serial
    }

    /// The end-entity certificate, in DER.
    pub fn certificate(&self) -> &Arc<[u8]> {
        &self.certificate
    }

    /// The certificate's place among its renewals.
    pub fn lineage(&self) -> &Lineage {
        &self.facts.lineage
    }

    /// The issuer's distinguished name for people: printable, and at most 200 characters.
    pub fn issuer(&self) -> &str {
        &self.facts.issuer
    }

    /// Whether a domain's issuing CA has signed the certificate, which then needs a record.
    pub fn is_from_issuing_ca(&self) -> bool {
        self.facts.is_from_issuing_ca
    }

    /// The SHA-256 of the signed part. Anybody can change an ECDSA signature and keep it valid, so a
    /// hash of the whole certificate would not identify the certificate.
    pub fn tbs_sha256(&self) -> &[u8; 32] {
        &self.facts.tbs_sha256
    }

    /// The first second of validity, in Unix time.
    pub fn not_before(&self) -> i64 {
        self.facts.not_before
    }

    /// The last second of validity, in Unix time.
    pub fn not_after(&self) -> i64 {
        self.facts.not_after
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("cluster", &self.cluster)
            .field("subject", &self.subject)
            .field("region", &self.region)
            .field("serial", &self.serial)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}/{}/{}", self.cluster, self.kind(), self.name())
    }
}

/// Reads the remote identity from the chain that the TLS session has verified.
///
/// # Errors
/// If the chain is empty, or [`Identity::from_der`] fails.
pub fn peer_identity(certificates: &[CertificateDer<'_>]) -> Result<Identity, IdentityError> {
    Identity::from_der(certificates.first().ok_or(IdentityError::NoCertificate)?)
}

/// Why a certificate has no valid identity.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum IdentityError {
    /// The remote side presented no certificate.
    #[error("no certificate was presented; {ISSUE_HINT}")]
    NoCertificate,
    /// Invalid DER, trailing bytes, or a duplicate or malformed extension.
    #[error("the certificate cannot be read; {ISSUE_HINT}")]
    Unreadable,
    /// The certificate has no URI SAN, or several.
    #[error("the certificate has {0} URI names where there must be exactly one; {ISSUE_HINT}")]
    UriCount(usize),
    /// The URI has the wrong scheme or format.
    #[error(
        "the certificate's URI {0:?} is not spiffe://CLUSTER/client/NAME or \
         spiffe://CLUSTER/node/NAME; {ISSUE_HINT}"
    )]
    Shape(String),
    /// The URI has the right format but contains an invalid name.
    #[error("the certificate's URI contains an invalid name: {0}")]
    Name(#[from] NameError),
    /// The subject of a node's certificate has an invalid ST attribute, or several.
    #[error(
        "the ST attribute in the subject of a node's certificate must be a single region name, \
         such as eu-west; issue a certificate with `conclave pki issue node NAME --region REGION`"
    )]
    Region,
    /// The serial number is negative, zero or longer than 20 bytes (RFC 5280 section 4.1.2.2).
    #[error(
        "the certificate's serial number is not a positive number of at most 20 bytes; {ISSUE_HINT}"
    )]
    Serial,
}

/// The hint in errors about a missing or invalid certificate.
pub(crate) const ISSUE_HINT: &str =
    "issue one with `conclave pki issue client NAME` or `conclave pki issue node NAME`";

const SCHEME: &str = "spiffe://";

/// The organizational unit in the subject of every issuing CA.
pub(crate) const ISSUING_CA_UNIT: &str = "Conclave issuing CA";

const ISSUER_CHARS_MAX: usize = 200;

/// Longest serial number, in bytes (RFC 5280 section 4.1.2.2).
const SERIAL_BYTES_MAX: usize = 20;

pub(crate) fn parse<'a>(
    certificate: &'a CertificateDer<'_>,
) -> Result<X509Certificate<'a>, IdentityError> {
    match X509Certificate::from_der(certificate) {
        Ok(([], parsed)) => Ok(parsed),
        _ => Err(IdentityError::Unreadable),
    }
}

/// Reads the cluster from the URI of a CA certificate: `spiffe://<cluster>`, without a path.
pub(crate) fn ca_cluster(certificate: &X509Certificate<'_>) -> Result<ClusterName, IdentityError> {
    let uri = only_uri(certificate)?;
    let cluster = uri.strip_prefix(SCHEME).ok_or_else(|| IdentityError::Shape(truncated(uri)))?;
    Ok(cluster.parse()?)
}

pub(crate) fn ca_uri(cluster: &ClusterName) -> String {
    format!("{SCHEME}{cluster}")
}

pub(crate) fn uri(cluster: &ClusterName, kind: IdentityKind, name: &str) -> String {
    format!("{SCHEME}{cluster}/{kind}/{name}")
}

/// The serial number in lower-case hexadecimal, without DER's sign byte.
pub(crate) fn serial(certificate: &X509Certificate<'_>) -> Result<String, IdentityError> {
    let der = certificate.raw_serial();
    let negative = der.first().is_some_and(|byte| byte & 0x80 != 0);
    let zeros = der.iter().take_while(|byte| **byte == 0).count();
    let number = &der[zeros..];
    if negative || number.is_empty() || number.len() > SERIAL_BYTES_MAX {
        return Err(IdentityError::Serial);
    }
    Ok(hex::encode(number))
}

pub(crate) fn is_issuing_ca(name: &X509Name<'_>) -> bool {
    name.iter_organizational_unit().any(|unit| unit.as_str().ok() == Some(ISSUING_CA_UNIT))
}

pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes);
    *digest.as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

/// The DNS names and IP addresses of a certificate.
pub(crate) fn hosts(certificate: &X509Certificate<'_>) -> Result<Vec<String>, IdentityError> {
    let names = certificate.subject_alternative_name().map_err(|_| IdentityError::Unreadable)?;
    let names = names.iter().flat_map(|extension| &extension.value.general_names);
    Ok(names
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(printable(name)),
            GeneralName::IPAddress(bytes) => address(bytes).map(|address| address.to_string()),
            _ => None,
        })
        .collect())
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from).ok();
    v4.or_else(|| <[u8; 16]>::try_from(bytes).map(IpAddr::from).ok())
}

/// Replaces control characters, so a foreign certificate cannot send escape sequences to the
/// terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { char::REPLACEMENT_CHARACTER } else { c }).collect()
}

/// Reads the region of a node. An invalid region is an error, because a node without a region
/// would escape a policy that denies the region.
fn region(certificate: &X509Certificate<'_>) -> Result<Option<RegionName>, IdentityError> {
    let mut attributes = certificate.subject().iter_state_or_province();
    let Some(attribute) = attributes.next() else { return Ok(None) };
    match (attribute.as_str().map(str::parse), attributes.next()) {
        (Ok(Ok(region)), None) => Ok(Some(region)),
        _ => Err(IdentityError::Region),
    }
}

fn only_uri<'a>(certificate: &'a X509Certificate<'_>) -> Result<&'a str, IdentityError> {
    let names = certificate.subject_alternative_name().map_err(|_| IdentityError::Unreadable)?;
    let mut uris = Vec::new();
    for name in names.iter().flat_map(|extension| &extension.value.general_names) {
        match name {
            GeneralName::URI(uri) => uris.push(*uri),
            // A URI that is not text would otherwise go uncounted.
            GeneralName::Invalid(..) => return Err(IdentityError::Unreadable),
            _ => {}
        }
    }
    match uris.as_slice() {
        [uri] => Ok(uri),
        uris => Err(IdentityError::UriCount(uris.len())),
    }
}

/// Splits a SPIFFE URI into cluster and subject. The name rules reject all remaining URI syntax:
/// ports, user information, queries, fragments, percent-encoding, upper case and empty segments.
fn parse_uri(uri: &str) -> Result<(ClusterName, Subject), IdentityError> {
    let shape = || IdentityError::Shape(truncated(uri));
    let mut segments = uri.strip_prefix(SCHEME).ok_or_else(shape)?.split('/');
    let (Some(cluster), Some(kind), Some(name), None) =
        (segments.next(), segments.next(), segments.next(), segments.next())
    else {
        return Err(shape());
    };
    let subject = match kind {
        "client" => Subject::Client(name.parse()?),
        "node" => Subject::Node(name.parse()?),
        _ => return Err(shape()),
    };
    Ok((cluster.parse()?, subject))
}

#[cfg(test)]
mod tests;
