//! Names, tokens and constraints of grants.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_proto::v1;

use super::payload::EncryptionContext;
use crate::model::grant::GrantId;
use crate::model::key_ref::KeyId;
use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::{check_len, truncated};
use crate::model::refusal::invalid::Invalid;

/// A grant's name: 1 to 256 of a-z, A-Z, 0-9, `:`, `/`, `_` and `-`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantName(String);

impl GrantName {
    /// Parses an optional name.
    ///
    /// # Errors
    /// [`Invalid`] if the name is too long or has invalid characters.
    pub fn parse(text: String) -> Result<Option<Self>, Refusal> {
        const CHARS_MAX: usize = 256;
        if text.is_empty() {
            return Ok(None);
        }
        check_len("name", text.len(), 1, CHARS_MAX, "")?;
        if !text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":/_-".contains(&byte)) {
            let (value, pattern) = (truncated(&text), "^[a-zA-Z0-9:/_-]+$");
            return Err(Invalid::Pattern { field: "name", value, pattern }.into());
        }
        Ok(Some(Self(text)))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// A reference to a grant, which confers no rights. The text form is base64 of a format byte, the
/// key id and the grant id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GrantToken {
    /// The key of the grant.
    pub key: KeyId,
    /// The id of the grant.
    pub grant: GrantId,
}

impl GrantToken {
    const FORMAT: u8 = 1;

    /// Parses the base64 form.
    ///
    /// # Errors
    /// [`Refusal::InvalidGrantToken`] if the text is malformed.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        let bytes = STANDARD.decode(text).map_err(|_| Refusal::InvalidGrantToken)?;
        let (format, ids) = bytes.split_first().ok_or(Refusal::InvalidGrantToken)?;
        let ids: &[u8; 32] = ids.try_into().map_err(|_| Refusal::InvalidGrantToken)?;
        if *format != Self::FORMAT {
            return Err(Refusal::InvalidGrantToken);
        }
        let (mut key, mut grant) = ([0; 16], [0; 16]);
        key.copy_from_slice(&ids[..16]);
        grant.copy_from_slice(&ids[16..]);
        Ok(Self { key: KeyId::new(key), grant: GrantId::new(grant) })
    }
}

impl fmt::Display for GrantToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = [&[Self::FORMAT][..], self.key.bytes(), self.grant.bytes()].concat();
        f.write_str(&STANDARD.encode(bytes))
    }
}

/// The `GrantTokens` parameter, validated and then ignored. AWS KMS needs the tokens until a new
/// grant has propagated, but Conclave's grants are visible at once.
#[derive(Debug, Clone, Copy)]
pub struct GrantTokens;

impl GrantTokens {
    /// Accepts up to ten tokens of 1 to 8192 characters.
    ///
    /// # Errors
    /// [`Invalid`] if a length is out of bounds, [`Refusal::InvalidGrantToken`] for a malformed
    /// token.
    pub fn parse(tokens: &[String]) -> Result<Self, Refusal> {
        check_len("grantTokens", tokens.len(), 0, 10, "")?;
        for token in tokens {
            check_len("grantTokens.member", token.len(), 1, 8192, "")?;
            GrantToken::parse(token)?;
        }
        Ok(Self)
    }
}

/// A grant's conditions on the encryption context. If both are given, both must hold.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GrantConstraints {
    /// The context must have exactly these pairs. Empty means no constraint.
    pub(crate) equals: EncryptionContext,
    /// The context must include these pairs.
    pub(crate) subset: EncryptionContext,
}

impl GrantConstraints {
    /// Accepts up to 8 pairs per constraint, with values of up to 384 characters.
    ///
    /// # Errors
    /// [`Invalid`] if a length is out of bounds, [`Refusal::Unsupported`] for a source ARN.
    pub fn parse(request: Option<v1::GrantConstraints>) -> Result<Self, Refusal> {
        let Some(request) = request else { return Ok(Self::default()) };
        if request.source_arn.is_some_and(|arn| !arn.is_empty()) {
            return Err(Refusal::unsupported("SourceArn"));
        }
        Ok(Self {
            equals: context(
                "constraints.encryptionContextEquals",
                request.encryption_context_equals,
            )?,
            subset: context(
                "constraints.encryptionContextSubset",
                request.encryption_context_subset,
            )?,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.equals.pairs().is_empty() && self.subset.pairs().is_empty()
    }
}

fn context(
    field: &'static str,
    pairs: BTreeMap<String, String>,
) -> Result<EncryptionContext, Refusal> {
    const PAIRS_MAX: usize = 8;
    const VALUE_CHARS_MAX: usize = 384;
    check_len(field, pairs.len(), 0, PAIRS_MAX, "")?;
    for value in pairs.values() {
        check_len(field, value.chars().count(), 0, VALUE_CHARS_MAX, "")?;
    }
    EncryptionContext::parse(pairs)
}
