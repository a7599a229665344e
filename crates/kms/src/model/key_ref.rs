//! Names of keys: ids, aliases and ARNs, with parsers and a canonical text form.
//!
//! Resolving an alias needs a record, so `TxnBuilder::find_key` does the lookup.

use std::fmt;

use uuid::Uuid;
use uuid::fmt::{Hyphenated, Simple};

use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::{check_len, truncated};
use crate::model::refusal::invalid::Invalid;

/// The maximum length of a key reference. Conclave neither creates nor audits longer ARNs.
const KEY_REF_BYTES_MAX: usize = 512;
pub(crate) const ALIAS_PREFIX: &str = "alias/";
const ALIAS_RESERVED: &str = "alias/aws/";
/// The maximum length of an alias after the prefix.
const ALIAS_CHARS_MAX: usize = 250;
const MULTI_REGION_PREFIX: &str = "mrk-";
/// The UUID version that marks a multi-region key (RFC 9562: for custom use).
const MULTI_REGION_VERSION: u8 = 8;
/// The UUID version that marks a key of a key store.
const KEY_STORE_VERSION: u8 = 5;

/// The region and account parts of one account's ARNs. A domain is one Raft group with its keys, and
/// takes the place of an AWS region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DomainInfo {
    /// The domain's name, used as the region.
    pub name: String,
    /// 12 digits.
    pub account: String,
}

impl DomainInfo {
    /// `arn:aws:kms:<domain>:<account>:key/<id>`, for a key of this account.
    pub fn key_arn(&self, id: KeyId) -> String {
        // Every request needs a key ARN, and `format!` would grow the string twice.
        let mut buffer = Uuid::encode_buffer();
        let [prefix, digits] = id.encode(&mut buffer);
        ["arn:aws:kms:", &self.name, ":", &self.account, ":key/", prefix, digits].concat()
    }

    /// `arn:aws:iam::<account>:user/<name>`.
    pub fn principal_arn(&self, name: &str) -> String {
        format!("arn:aws:iam::{}:user/{name}", self.account)
    }

    /// `arn:aws:iam::<account>:role/<name>`.
    pub fn role_arn(&self, name: &str) -> String {
        format!("arn:aws:iam::{}:role/{name}", self.account)
    }

    /// The ARN for a principal's name or `role/<name>`. Leaves an ARN unchanged.
    pub(crate) fn identity_arn(&self, text: &str) -> String {
        match text.strip_prefix("role/") {
            Some(role) => self.role_arn(role),
            None if text.starts_with("arn:") => text.to_owned(),
            None => self.principal_arn(text),
        }
    }

    /// `arn:aws:iam::<account>:root`. The ARN stands for all principals, subject to their roles.
    pub fn root_arn(&self) -> String {
        format!("arn:aws:iam::{}:root", self.account)
    }

    /// `arn:aws:kms:<domain>:<account>:alias/<name>`.
    pub fn alias_arn(&self, alias: &AliasName) -> String {
        self.stored_alias_arn(alias.as_str())
    }

    /// Like [`Self::alias_arn`], for the name in an alias record.
    pub(crate) fn stored_alias_arn(&self, alias: &str) -> String {
        format!("arn:aws:kms:{}:{}:{alias}", self.name, self.account)
    }
}

/// A key's id: a UUID, 16 bytes.
///
/// As in AWS KMS, the id of a multi-region key is written as `mrk-` and 32 hex digits. The UUID's
/// version marks such an id, so listings and ciphertexts need no record to name a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId([u8; 16]);

impl KeyId {
    /// Wraps the bytes of a UUID.
    pub const fn new(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// The binary form, used in record ids and ciphertexts.
    pub fn bytes(&self) -> &[u8; 16] {
        &self.0
    }

    /// The inverse of `Display`. Accepts digits in upper or lower case.
    pub fn parse(text: &str) -> Option<Self> {
        let id = Self::parse_syntax(text)?;
        (id.is_multi_region() == text.starts_with(MULTI_REGION_PREFIX)).then_some(id)
    }

    fn parse_syntax(text: &str) -> Option<Self> {
        let uuid = match text.strip_prefix(MULTI_REGION_PREFIX) {
            Some(digits) => digits.parse().ok().map(Simple::into_uuid),
            None => text.parse().ok().map(Hyphenated::into_uuid),
        };
        uuid.map(|uuid| Self(uuid.into_bytes()))
    }

    /// Marks a new id as the id of a multi-region key.
    pub(crate) fn into_multi_region(mut self) -> Self {
        self.0[6] = MULTI_REGION_VERSION << 4 | self.0[6] & 0x0f;
        self
    }

    pub(crate) fn is_multi_region(self) -> bool {
        self.0[6] >> 4 == MULTI_REGION_VERSION
    }

    /// Marks a new id as the id of a key in a key store.
    pub(crate) fn into_key_store(mut self) -> Self {
        self.0[6] = KEY_STORE_VERSION << 4 | self.0[6] & 0x0f;
        self.0[8] = 0x80 | self.0[8] & 0x3f;
        self
    }

    /// Whether the key is useless without its key store. The mark is in the id, which callers and
    /// ciphertexts name, so a rewritten record cannot remove it.
    pub fn needs_key_store(self) -> bool {
        self.0[6] >> 4 == KEY_STORE_VERSION && self.0[8] >> 6 == 0b10
    }

    /// The prefix and the digits of the text form.
    fn encode(self, buffer: &mut [u8]) -> [&str; 2] {
        let uuid = Uuid::from_bytes(self.0);
        match self.is_multi_region() {
            true => [MULTI_REGION_PREFIX, uuid.simple().encode_lower(buffer)],
            false => ["", uuid.hyphenated().encode_lower(buffer)],
        }
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.encode(&mut Uuid::encode_buffer()).concat())
    }
}

/// The full name of an alias: `alias/` and 1 to 250 of a-z, A-Z, 0-9, `/`, `_` and `-`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AliasName(String);

impl AliasName {
    /// Parses the name of an alias to create, update or delete.
    ///
    /// # Errors
    /// [`Refusal`] if the name is missing, malformed or reserved by AWS.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        if text.is_empty() {
            return Err(Invalid::Missing { field: "aliasName" }.into());
        }
        check_len("aliasName", text.len(), 1, ALIAS_PREFIX.len() + ALIAS_CHARS_MAX, "")?;
        if !text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":/_-".contains(&byte)) {
            let (value, pattern) = (truncated(text), "^[a-zA-Z0-9:/_-]+$");
            return Err(Invalid::Pattern { field: "aliasName", value, pattern }.into());
        }
        if !text.starts_with(ALIAS_PREFIX) {
            return Err(Invalid::AliasPrefix.into());
        }
        if text.starts_with(ALIAS_RESERVED) {
            return Err(Refusal::AliasReserved);
        }
        Self::parse_syntax(text)
            .ok_or_else(|| Invalid::AliasCharacters { given: text.into() }.into())
    }

    /// The alias of the managed key of a service.
    pub(crate) fn of_service(name: &str) -> Self {
        Self([ALIAS_RESERVED, name].concat())
    }

    /// The inverse of [`Self::of_service`]. `None` for an ordinary alias.
    pub fn service_in(alias: &str) -> Option<&str> {
        alias.strip_prefix(ALIAS_RESERVED)
    }

    /// The alias of a transit key, from the alias `NAME/-vN` of one of its versions.
    pub fn transit_name_in(alias: &str) -> Option<Self> {
        let (name, number) = alias.rsplit_once("/-v")?;
        let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
        Self::parse_syntax(name).filter(|_| is_number)
    }

    fn parse_syntax(text: &str) -> Option<Self> {
        let rest = text.strip_prefix(ALIAS_PREFIX)?;
        let fits = (1..=ALIAS_CHARS_MAX).contains(&rest.len());
        let plain = rest.bytes().all(|b| b.is_ascii_alphanumeric() || b"/_-".contains(&b));
        (fits && plain).then(|| Self(text.to_owned()))
    }

    /// The name, including the prefix.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for AliasName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A key as named in a request: an id, an alias, a key ARN or an alias ARN.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRef {
    /// The region and account of an ARN. `None` for a bare id or alias.
    pub(crate) arn_domain: Option<DomainInfo>,
    pub(crate) name: KeyName,
    /// Whether the id comes from a ciphertext or a grant token, which name no account. Any other bare
    /// id or alias means the caller's account.
    pub(crate) is_in_any_account: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KeyName {
    Id(KeyId),
    Alias(AliasName),
    /// A well-formed id that no key can have, because prefix and UUID version disagree.
    Unassigned(String),
}

impl KeyName {
    fn parse_id(text: &str) -> Option<Self> {
        match KeyId::parse(text) {
            Some(id) => Some(Self::Id(id)),
            None => KeyId::parse_syntax(text).map(|_| Self::Unassigned(text.to_owned())),
        }
    }
}

impl KeyRef {
    pub(crate) fn from_id(key: KeyId) -> Self {
        Self { arn_domain: None, name: KeyName::Id(key), is_in_any_account: false }
    }

    /// The key of a ciphertext or a grant token.
    pub(crate) fn in_any_account(key: KeyId) -> Self {
        Self { is_in_any_account: true, ..Self::from_id(key) }
    }

    /// Parses any of the four forms.
    ///
    /// # Errors
    /// [`Refusal::InvalidKeyRef`] if the text is malformed.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        if text.is_empty() {
            return Err(Invalid::Missing { field: "keyId" }.into());
        }
        let parsed = if text.len() > KEY_REF_BYTES_MAX { None } else { Self::parse_any_form(text) };
        parsed.ok_or_else(|| Refusal::InvalidKeyRef { given: truncated(text) })
    }

    /// Parses a key id or key ARN. AWS KMS accepts aliases for using a key, but not for managing a
    /// key.
    pub(crate) fn parse_id(text: &str) -> Result<Self, Refusal> {
        let parsed = Self::parse(text)?;
        if parsed.is_alias() {
            return Err(Refusal::InvalidKeyRef { given: truncated(text) });
        }
        Ok(parsed)
    }

    pub(crate) fn is_alias(&self) -> bool {
        matches!(self.name, KeyName::Alias(_))
    }

    /// Like [`Self::parse`], but returns `None` for an empty text.
    pub(crate) fn parse_optional(text: &str) -> Result<Option<Self>, Refusal> {
        if text.is_empty() { Ok(None) } else { Self::parse(text).map(Some) }
    }

    fn parse_any_form(text: &str) -> Option<Self> {
        let Some(arn) = text.strip_prefix("arn:aws:kms:") else {
            let name = match KeyName::parse_id(text) {
                Some(id) => id,
                None => KeyName::Alias(AliasName::parse_syntax(text)?),
            };
            return Some(Self { arn_domain: None, name, is_in_any_account: false });
        };
        let mut parts = arn.splitn(3, ':');
        let (region, account, resource) = (parts.next()?, parts.next()?, parts.next()?);
        let name = match resource.strip_prefix("key/") {
            Some(id) => KeyName::parse_id(id)?,
            None => KeyName::Alias(AliasName::parse_syntax(resource)?),
        };
        let arn_domain = DomainInfo { name: region.to_owned(), account: account.to_owned() };
        Some(Self { arn_domain: Some(arn_domain), name, is_in_any_account: false })
    }

    /// The account part of an ARN that names another account in the region of `domain`.
    pub(crate) fn other_account(&self, domain: &DomainInfo) -> Option<&str> {
        let named = self.arn_domain.as_ref()?;
        (named.name == domain.name && named.account != domain.account).then_some(&*named.account)
    }

    /// The reference as an ARN. A bare id or alias belongs to `domain`.
    pub(crate) fn arn(&self, domain: &DomainInfo) -> String {
        let arn_domain = self.arn_domain.as_ref().unwrap_or(domain);
        match &self.name {
            KeyName::Id(id) => arn_domain.key_arn(*id),
            KeyName::Alias(alias) => arn_domain.alias_arn(alias),
            KeyName::Unassigned(id) => {
                format!("arn:aws:kms:{}:{}:key/{id}", arn_domain.name, arn_domain.account)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "01234567-89ab-4def-8123-456789abcdef";

    #[test]
    fn every_form_of_a_key_ref_is_read_and_written() {
        let eu = DomainInfo { name: "eu".into(), account: "000000000001".into() };
        for (given, arn) in [
            (ID, "arn:aws:kms:eu:000000000001:key/01234567-89ab-4def-8123-456789abcdef"),
            ("alias/a", "arn:aws:kms:eu:000000000001:alias/a"),
            ("arn:aws:kms:us:000000000002:alias/a/b", "arn:aws:kms:us:000000000002:alias/a/b"),
        ] {
            assert_eq!(KeyRef::parse(given).unwrap().arn(&eu), arn);
        }
        let arn = eu.key_arn(KeyId::parse(ID).unwrap());
        assert_eq!(KeyRef::parse(&arn).unwrap().arn(&eu), arn);
    }

    #[test]
    fn a_malformed_key_ref_is_refused_as_in_aws() {
        for bad in [
            "fake-key-id",
            "0123456789ab4def8123456789abcdef",
            "mrk-fake",
            "alias/",
            "alias/ä",
            "arn:aws:kms:eu:1",
        ] {
            let refusal = KeyRef::parse(bad).unwrap_err();
            assert_eq!(refusal.name(), "NotFoundException");
            assert_eq!(refusal.message(), format!("Invalid keyId '{bad}'"));
        }
        let long = KeyRef::parse(&"x".repeat(100_000)).unwrap_err().message();
        assert!(long.len() < 200, "{long}");
    }

    #[test]
    fn alias_names_follow_the_rule() {
        assert!(AliasName::parse(&format!("alias/{}", "a".repeat(250))).is_ok());
        for (bad, name) in [
            ("a", "ValidationException"),
            ("alias/aws/x", "NotAuthorizedException"),
            ("alias/a b", "ValidationException"),
            ("alias/", "ValidationException"),
            ("alias/a:b", "ValidationException"),
            (&format!("alias/{}", "a".repeat(251)), "ValidationException"),
        ] {
            assert_eq!(AliasName::parse(bad).unwrap_err().name(), name, "{bad}");
        }
    }
}
