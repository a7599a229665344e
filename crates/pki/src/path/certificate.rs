//! Reads the parts of a certificate that webpki does not reveal.
//!
//! Every part is a slice of the input, so that a mask can find the part again. A list is read to
//! its end or not at all, because a skipped name or constraint would escape its check.

use x509_parser::{prelude::FromDer, x509::X509Name};

use crate::{identity::printable, name::truncated};

// The OIDs of extensions, in DER (RFC 5280, section 4.2.1).
pub(super) const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
pub(super) const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 17];
pub(super) const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
pub(super) const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 30];
pub(super) const CRL_DISTRIBUTION_POINTS: &[u8] = &[0x55, 0x1d, 31];
pub(super) const CERTIFICATE_POLICIES: &[u8] = &[0x55, 0x1d, 32];
pub(super) const POLICY_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 36];
pub(super) const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 37];
pub(super) const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 0x1d, 54];

// The tags of two forms of a GeneralName.
pub(super) const DIRECTORY_NAME: u8 = 0xa4;
pub(super) const URI: u8 = 0x86;

const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const PERMITTED_SUBTREES: u8 = 0xa0;
const EXCLUDED_SUBTREES: u8 = 0xa1;
/// Marks a tag of several bytes, which X.509 never uses.
const LONG_TAG: u8 = 0x1f;

/// The longest name or OID that a message shows. Anybody can present a certificate, and printing an
/// OID takes quadratic time.
pub(super) const DESCRIBED_BYTES_MAX: usize = 1024;

/// An unverified certificate.
#[derive(Debug)]
pub(super) struct Certificate<'a> {
    /// The bytes that the issuer has signed.
    pub(super) signed: &'a [u8],
    pub(super) subject: Element<'a>,
    pub(super) extensions: Vec<Extension<'a>>,
    /// The name constraints on URIs and directory names. webpki checks all other forms.
    pub(super) subtrees: Vec<Subtree<'a>>,
}

#[derive(Debug)]
pub(super) struct Extension<'a> {
    pub(super) oid: &'a [u8],
    /// The byte that marks the extension as critical.
    pub(super) critical: Option<&'a [u8]>,
    pub(super) value: &'a [u8],
}

#[derive(Debug)]
pub(super) struct Subtree<'a> {
    pub(super) is_excluded: bool,
    /// A GeneralName.
    pub(super) base: Element<'a>,
}

/// A value in DER.
#[derive(Clone, Copy, Debug)]
pub(super) struct Element<'a> {
    pub(super) tag: u8,
    pub(super) content: &'a [u8],
    /// The tag, the length and the content.
    pub(super) encoded: &'a [u8],
}

impl<'a> Certificate<'a> {
    /// Returns `None` if the certificate is malformed.
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let signed = *sequence(der)?.first()?;
        let fields = elements(signed.content)?;
        // The serial number, the algorithm, the issuer and the validity precede the subject.
        let subject = *fields.get(4 + usize::from(fields.first()?.tag == VERSION))?;
        let mut certificate =
            Self { signed: signed.encoded, subject, extensions: Vec::new(), subtrees: Vec::new() };
        for field in fields.iter().filter(|field| field.tag == EXTENSIONS) {
            for extension in sequence(field.content)? {
                certificate.add_extension(extension)?;
            }
        }
        Some(certificate)
    }

    /// The value of the extension `oid`.
    pub(super) fn extension(&self, oid: &[u8]) -> Option<&'a [u8]> {
        self.extensions.iter().find(|it| it.oid == oid).map(|it| it.value)
    }

    /// The subject, for a message.
    pub(super) fn name(&self) -> String {
        describe_name(self.subject.encoded)
    }

    fn add_extension(&mut self, extension: Element<'a>) -> Option<()> {
        let (oid, critical, value) = match elements(extension.content)?[..] {
            [oid, value] => (oid.content, None, value.content),
            [oid, flag, value] => {
                (oid.content, (flag.content == [0xff]).then_some(flag.content), value.content)
            }
            _ => return None,
        };
        self.extensions.push(Extension { oid, critical, value });
        if oid != NAME_CONSTRAINTS {
            return Some(());
        }
        for list in sequence(value)? {
            let is_excluded = match list.tag {
                PERMITTED_SUBTREES => false,
                EXCLUDED_SUBTREES => true,
                _ => return None,
            };
            for subtree in elements(list.content)? {
                // RFC 5280 forbids a minimum and a maximum after the base.
                let [base] = elements(subtree.content)?[..] else { return None };
                if [URI, DIRECTORY_NAME].contains(&base.tag) {
                    self.subtrees.push(Subtree { is_excluded, base });
                }
            }
        }
        Some(())
    }
}

/// A distinguished name in DER as short, printable text.
pub(super) fn describe_name(der: &[u8]) -> String {
    match X509Name::from_der(der) {
        Ok((_, name)) if der.len() <= DESCRIBED_BYTES_MAX => {
            printable(&truncated(&name.to_string()))
        }
        _ => "(unreadable)".to_owned(),
    }
}

/// The members of the SEQUENCE that fills `der`.
pub(super) fn sequence(der: &[u8]) -> Option<Vec<Element<'_>>> {
    match elements(der)?[..] {
        [Element { tag: SEQUENCE, content, .. }] => elements(content),
        _ => None,
    }
}

/// Splits `der` into its values. Like webpki, reads no value above 64 KiB.
pub(super) fn elements(mut der: &[u8]) -> Option<Vec<Element<'_>>> {
    let mut found = Vec::new();
    while let Some(&tag) = der.first() {
        let (header_len, len) = match der[1..] {
            _ if tag & LONG_TAG == LONG_TAG => return None,
            [len @ ..=0x7f, ..] => (2, usize::from(len)),
            [0x81, len, ..] => (3, usize::from(len)),
            [0x82, high, low, ..] => (4, usize::from(u16::from_be_bytes([high, low]))),
            _ => return None,
        };
        let (encoded, rest) = der.split_at_checked(header_len + len)?;
        found.push(Element { tag, content: &encoded[header_len..], encoded });
        der = rest;
    }
    Some(found)
}
