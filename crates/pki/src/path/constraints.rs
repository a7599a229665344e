//! Name constraints on URIs and directory names (RFC 5280, section 4.2.1.10).

use std::net::Ipv4Addr;

use super::{
    certificate::{
        ALTERNATIVE_NAMES, Certificate, DIRECTORY_NAME, Element, URI, describe_name, elements,
        sequence,
    },
    error::ChainError,
};
use crate::{identity::printable, name::truncated};

/// The tags of UTF8String, PrintableString and IA5String.
const TEXT_TAGS: [u8; 3] = [0x0c, 0x13, 0x16];

/// Whether a name lies in a subtree. In this order, `min` means "and".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    No,
    /// Counts against the certificate: outside a permitted subtree, and inside an excluded one.
    Unknown,
    Yes,
}

impl From<bool> for Match {
    fn from(is_match: bool) -> Self {
        if is_match { Self::Yes } else { Self::No }
    }
}

/// Checks the names of `certificate` against the constraints of `ca`, which is above it on the path.
/// webpki has already limited the number of comparisons.
pub(super) fn check(ca: &Certificate<'_>, certificate: &Certificate<'_>) -> Result<(), ChainError> {
    if ca.subtrees.is_empty() {
        return Ok(());
    }
    if !certificate.subject.content.is_empty() {
        check_name(ca, DIRECTORY_NAME, certificate.subject.encoded)?;
    }
    if let Some(names) = certificate.extension(ALTERNATIVE_NAMES) {
        for name in sequence(names).ok_or(ChainError::Malformed)? {
            check_name(ca, name.tag, name.content)?;
        }
    }
    Ok(())
}

fn check_name(ca: &Certificate<'_>, form: u8, name: &[u8]) -> Result<(), ChainError> {
    let compare = |base| match form {
        URI => compare_uri(name, base).unwrap_or(Match::Unknown),
        _ => compare_directory_name(name, base).unwrap_or(Match::Unknown),
    };
    let describe = |name: &[u8]| match form {
        URI => printable(&truncated(&String::from_utf8_lossy(name))),
        _ => describe_name(name),
    };
    let bases = |is_excluded: bool| {
        let subtrees = ca.subtrees.iter();
        subtrees
            .filter(move |it| it.base.tag == form && it.is_excluded == is_excluded)
            .map(|it| it.base.content)
    };
    if let Some(base) = bases(true).find(|&base| compare(base) != Match::No) {
        let (name, ca, base) = (describe(name), ca.name(), describe(base));
        return Err(ChainError::Excluded { name, ca, base });
    }
    if let Some(base) = bases(false).next()
        && !bases(false).any(|base| compare(base) == Match::Yes)
    {
        let (name, ca, base) = (describe(name), ca.name(), describe(base));
        return Err(ChainError::NotPermitted { name, ca, base });
    }
    Ok(())
}

/// The base `example.org` means that host alone, and `.example.org` means every host below it.
fn compare_uri(uri: &[u8], base: &[u8]) -> Option<Match> {
    let (scheme, rest) = str::from_utf8(uri).ok()?.split_once(':')?;
    let authority = rest.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    let (host, port) = authority.split_once(':').unwrap_or((authority, ""));
    if scheme.is_empty() || !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let (host, base) = (host_name(host)?, str::from_utf8(base).ok()?);
    Some(Match::from(match base.strip_prefix('.') {
        Some(parent) => host.ends_with(&format!(".{}", host_name(parent)?)),
        None => host == host_name(base)?,
    }))
}

/// A DNS name in lower case. `None` for an address, and for any other spelling of a name.
fn host_name(text: &str) -> Option<String> {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    let is_name = text.split('.').all(is_label) && text.parse::<Ipv4Addr>().is_err();
    is_name.then(|| text.to_ascii_lowercase())
}

/// A name lies in the subtree if the name begins with all components of the base (section 7.1).
fn compare_directory_name(name: &[u8], base: &[u8]) -> Option<Match> {
    let (name, base) = (sequence(name)?, sequence(base)?);
    let mut result = Match::from(name.len() >= base.len());
    for (ours, theirs) in name.iter().zip(&base) {
        result = result.min(compare_component(ours.content, theirs.content)?);
    }
    Some(result)
}

/// Compares two relative distinguished names. Nearly all have a single attribute; the others match
/// only in the same order.
fn compare_component(ours: &[u8], theirs: &[u8]) -> Option<Match> {
    let (ours, theirs) = (elements(ours)?, elements(theirs)?);
    let mut result = Match::from(ours.len() == theirs.len());
    for (our, their) in ours.iter().zip(&theirs) {
        result = result.min(compare_attribute(our.content, their.content)?);
    }
    let may_be_reordered = ours.len() > 1 && theirs.len() > 1;
    Some(if may_be_reordered { result.max(Match::Unknown) } else { result })
}

fn compare_attribute(ours: &[u8], theirs: &[u8]) -> Option<Match> {
    let [our_type, our_value] = elements(ours)?[..] else { return None };
    let [their_type, their_value] = elements(theirs)?[..] else { return None };
    if our_type.content != their_type.content {
        return Some(Match::No);
    }
    Some(match (words(our_value), words(their_value)) {
        _ if our_value.encoded == their_value.encoded => Match::Yes,
        (Some(ours), Some(theirs)) => Match::from(ours == theirs),
        // Other text would need the Unicode tables of RFC 4518.
        _ => Match::Unknown,
    })
}

/// The words of a text in printable ASCII, in lower case.
fn words(value: Element<'_>) -> Option<Vec<Vec<u8>>> {
    let is_ascii = value.content.iter().all(|byte| (b' '..=b'~').contains(byte));
    let words = value.content.split(|byte| *byte == b' ').filter(|word| !word.is_empty());
    (is_ascii && TEXT_TAGS.contains(&value.tag))
        .then(|| words.map(<[u8]>::to_ascii_lowercase).collect())
}
