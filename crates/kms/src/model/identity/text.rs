//! The rules for the texts that a token must match exactly.

use crate::model::refusal::bounds::truncated;
use crate::model::refusal::identity::IdentityRefusal;

/// The limit of OpenID Connect Core on the claim `sub`.
const TEXT_BYTES_MAX: usize = 255;

/// Whether an approver or an auditor sees every character of the text.
pub(crate) fn is_plain(text: &str) -> bool {
    (1..=TEXT_BYTES_MAX).contains(&text.len())
        && text.trim() == text
        && text.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic())
}

/// A text from a token or a key set, in quotes and of limited length, for a message.
pub(crate) fn quote(text: &str) -> String {
    format!("\"{}\"", to_plain(text))
}

/// The text with escapes for all but printable ASCII, cut to the length of a plain text.
pub(crate) fn to_plain(text: &str) -> String {
    let mut plain = String::new();
    for character in text.chars() {
        match character {
            '\'' => plain.push(character),
            _ => plain.extend(character.escape_default()),
        }
        if plain.len() > TEXT_BYTES_MAX {
            plain.truncate(TEXT_BYTES_MAX - "...".len());
            return plain + "...";
        }
    }
    plain
}

pub(crate) fn check_plain(field: &'static str, text: &str) -> Result<(), IdentityRefusal> {
    let rule = "write 1 to 255 printable ASCII characters, without a space at either end";
    require(is_plain(text), field, text, rule)
}

pub(crate) fn check_issuer_name(name: &str) -> Result<(), IdentityRefusal> {
    let rule = "write 1 to 63 of a-z, 0-9, '.', '_' and '-', beginning with a letter or digit";
    require(conclave_policy::is_principal_name(name), "name of an issuer", name, rule)
}

pub(crate) fn require(
    holds: bool,
    field: &'static str,
    text: &str,
    rule: &'static str,
) -> Result<(), IdentityRefusal> {
    if holds { Ok(()) } else { Err(IdentityRefusal::Value { field, given: truncated(text), rule }) }
}
