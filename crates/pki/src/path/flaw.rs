//! *Flaws*: violations of RFC 5280 that webpki does not check.
//!
//! Earlier releases accepted all flaws, so a whole cluster may depend on a flawed CA. A party
//! therefore tolerates the kinds of flaw that occur in its own certificate file, and no others.

use std::{collections::BTreeSet, fmt};

use super::certificate::{
    BASIC_CONSTRAINTS, Certificate, KEY_USAGE, POLICY_CONSTRAINTS, elements, sequence,
};

// Bits in the first byte of a key usage.
const DIGITAL_SIGNATURE: u8 = 0x80;
const KEY_CERT_SIGN: u8 = 0x04;
/// The DER of the boolean TRUE.
const TRUE: &[u8] = &[0x01, 0x01, 0xff];
/// The tag of `requireExplicitPolicy`.
const REQUIRE_EXPLICIT_POLICY: u8 = 0x80;

/// A flaw of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flaw {
    pub(crate) kind: FlawKind,
    subject: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlawKind {
    /// Section 6.1.4 (n).
    CaCannotSignCertificates,
    /// Section 4.2.1.3. Every TLS 1.3 handshake needs a signature.
    LeafCannotSign,
    /// Section 4.2.1.9.
    LeafSignsCertificates,
    /// Section 4.2.
    RepeatedExtension,
    /// Section 4.2.1.11. Conclave evaluates no policies. webpki refuses the extension if it is
    /// critical, as it must be.
    ExplicitPolicy,
}

impl Flaw {
    /// The flaws of a certificate in DER.
    pub(crate) fn find_in(der: &[u8]) -> Vec<Self> {
        Certificate::parse(der).as_ref().map(Self::find).unwrap_or_default()
    }

    pub(super) fn find(certificate: &Certificate<'_>) -> Vec<Self> {
        let members = |oid| certificate.extension(oid).and_then(sequence).unwrap_or_default();
        let is_ca = members(BASIC_CONSTRAINTS).first().is_some_and(|it| it.encoded == TRUE);
        // Without the extension, a key may serve any purpose. A malformed extension allows none.
        let usage = certificate.extension(KEY_USAGE).map(|der| first_bits(der).unwrap_or(0));
        let lacks = |bit: u8| usage.is_some_and(|bits| bits & bit == 0);
        let has = |bit: u8| usage.is_some_and(|bits| bits & bit != 0);
        let oids: BTreeSet<_> = certificate.extensions.iter().map(|it| it.oid).collect();
        let requires_policy =
            members(POLICY_CONSTRAINTS).iter().any(|it| it.tag == REQUIRE_EXPLICIT_POLICY);
        [
            (FlawKind::CaCannotSignCertificates, is_ca && lacks(KEY_CERT_SIGN)),
            (FlawKind::LeafCannotSign, !is_ca && lacks(DIGITAL_SIGNATURE)),
            (FlawKind::LeafSignsCertificates, !is_ca && has(KEY_CERT_SIGN)),
            (FlawKind::RepeatedExtension, oids.len() < certificate.extensions.len()),
            (FlawKind::ExplicitPolicy, requires_policy),
        ]
        .into_iter()
        .filter(|(_, is_found)| *is_found)
        .map(|(kind, _)| Self { kind, subject: certificate.name() })
        .collect()
    }
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let problem = match self.kind {
            FlawKind::CaCannotSignCertificates => "is a CA, but its key usage lacks keyCertSign",
            FlawKind::LeafCannotSign => "has a key usage without digitalSignature",
            FlawKind::LeafSignsCertificates => "is no CA, but has the key usage keyCertSign",
            FlawKind::RepeatedExtension => "has the same extension twice",
            FlawKind::ExplicitPolicy => "has requireExplicitPolicy, which Conclave cannot enforce",
        };
        write!(f, "the certificate \"{}\" {problem}", self.subject)
    }
}

/// The first eight bits of a BIT STRING.
fn first_bits(der: &[u8]) -> Option<u8> {
    let [bits] = elements(der)?[..] else { return None };
    bits.content.get(1).copied()
}
