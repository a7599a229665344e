//! The names and ids of key stores, and the labels of their objects.

use std::fmt;

use conclave_crypto::sha256;
use conclave_store::{Kind, RecordId};

use crate::model::refusal::bounds::truncated;
use crate::model::refusal::key_store::KeyStoreRefusal;

const NAME_BYTES_MAX: usize = 32;
/// Some tokens accept at most 127.
const LABEL_BYTES_MAX: usize = 100;
const ID_PREFIX: &str = "cks-";
/// As in AWS KMS. Terraform refuses a longer id.
const ID_DIGITS: usize = 17;
const DEFAULT_SECRET: &str = "default";

/// The name of a section `[key_stores.NAME]`. It has no dot, so a label belongs to only one store.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoreName(String);

impl StoreName {
    /// # Errors
    /// Unless the text has 1 to 32 letters, digits, hyphens and underscores, and is unlike an id.
    pub fn parse(text: &str) -> Result<Self, KeyStoreRefusal> {
        let fits = (1..=NAME_BYTES_MAX).contains(&text.len())
            && text.bytes().all(is_word_byte)
            && !text.starts_with(ID_PREFIX);
        match fits {
            true => Ok(Self(text.to_owned())),
            false => {
                Err(KeyStoreRefusal::InvalidName { given: truncated(text), max: NAME_BYTES_MAX })
            }
        }
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The id derives from the name, so a key finds its store again after any restore.
    pub(crate) fn id(&self) -> KeyStoreId {
        let hash = sha256(&[b"conclave/kms/key-store-id/v1", self.0.as_bytes()]);
        let number = u128::from_be_bytes(*hash.first_chunk().expect("SHA-256 has 32 bytes"));
        KeyStoreId(number >> (128 - 4 * ID_DIGITS))
    }
}

impl fmt::Display for StoreName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The `CustomKeyStoreId` of the AWS API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyStoreId(u128);

impl KeyStoreId {
    /// Accepts an id or a name. `None` if no store can have it.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let Some(digits) = text.strip_prefix(ID_PREFIX) else {
            return StoreName::parse(text).ok().map(|name| name.id());
        };
        let is_hex = digits.len() == ID_DIGITS && digits.bytes().all(|it| it.is_ascii_hexdigit());
        u128::from_str_radix(digits, 16).ok().filter(|_| is_hex).map(Self)
    }

    pub(crate) fn record(self) -> RecordId {
        RecordId::new(Kind::KeyStore, self.0.to_be_bytes())
    }
}

impl fmt::Display for KeyStoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{ID_PREFIX}{:0ID_DIGITS$x}", self.0)
    }
}

/// The label of an object: the name of its store, a dot, and its own name. Stores of several accounts
/// can share a token, because each sees only its own labels.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectLabel(String);

impl ObjectLabel {
    /// Parses a whole label, such as `main.ca`.
    ///
    /// # Errors
    /// If the label is too long, lacks one of its two parts, or has other characters than a name.
    pub fn parse(text: &str) -> Result<Self, KeyStoreRefusal> {
        let fits = text.split_once('.').is_some_and(|(store, name)| {
            StoreName::parse(store).is_ok()
                && !name.is_empty()
                && name.bytes().all(|byte| is_word_byte(byte) || byte == b'.')
        });
        match fits && text.len() <= LABEL_BYTES_MAX {
            true => Ok(Self(text.to_owned())),
            false => {
                Err(KeyStoreRefusal::InvalidLabel { given: truncated(text), max: LABEL_BYTES_MAX })
            }
        }
    }

    /// Parses a label of `store`, or a name without a dot, such as `ca`.
    ///
    /// # Errors
    /// Those of [`Self::parse`], and if the label belongs to another store.
    pub fn parse_in(store: &StoreName, text: &str) -> Result<Self, KeyStoreRefusal> {
        let label = match text.contains('.') {
            true => Self::parse(text)?,
            false => Self::parse(&format!("{store}.{text}"))?,
        };
        match label.is_in(store) {
            true => Ok(label),
            false => {
                Err(KeyStoreRefusal::ForeignLabel { store: store.to_string(), label: label.0 })
            }
        }
    }

    /// The default secret of a new store.
    pub fn default_of(store: &StoreName) -> Self {
        Self(format!("{store}.{DEFAULT_SECRET}"))
    }

    /// The store that sees the object.
    pub fn store(&self) -> StoreName {
        StoreName(self.0.split('.').next().unwrap_or_default().to_owned())
    }

    /// Whether `store` sees the object.
    pub fn is_in(&self, store: &StoreName) -> bool {
        self.0.strip_prefix(store.as_str()).is_some_and(|rest| rest.starts_with('.'))
    }

    /// The value of `CKA_LABEL`.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ObjectLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}
