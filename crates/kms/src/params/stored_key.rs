//! The parameters of the operations on stored keys.

use std::fmt;

use conclave_crypto::Secret;
use conclave_proto::record::{StoredKeyAttribute, StoredKeyKind, StoredKeyState, StoredKeyType};

use super::payload::PLAINTEXT_BYTES_MAX;
use crate::model::key_ref::{AliasName, KeyName, KeyRef};
use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::{check_len, truncated};
use crate::model::refusal::invalid::Invalid;
use crate::model::refusal::stored_key::StoredKeyRefusal;
use crate::model::stored_key::{ATTRIBUTES_BYTES_MAX, Attributes, StoredKeyId};

/// The limit on the name and the external id of a stored key, and on the name of an attribute.
const STORED_NAME_BYTES_MAX: usize = 256;
const ALGORITHM_BYTES_MAX: usize = 32;
const FORMAT_BYTES_MAX: usize = 64;
const AES: &str = "AES";
const AES_BITS: [u32; 3] = [128, 192, 256];

/// A stored key as a request names it. Clients of KMIP send any text as an id, so a malformed id is
/// valid, and names nothing.
#[derive(Debug)]
pub(crate) enum StoredKeyRef {
    Id(StoredKeyId),
    /// The start of the text.
    Malformed(String),
}

impl StoredKeyRef {
    pub(crate) fn parse(text: &str) -> Self {
        StoredKeyId::parse(text).map_or_else(|| Self::Malformed(truncated(text)), Self::Id)
    }

    pub(crate) fn id(&self) -> Option<StoredKeyId> {
        match self {
            Self::Id(id) => Some(*id),
            Self::Malformed(_) => None,
        }
    }
}

impl fmt::Display for StoredKeyRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => write!(f, "{id}"),
            Self::Malformed(text) => f.write_str(text),
        }
    }
}

/// The name of a stored key. Empty for none.
#[derive(Debug)]
pub(crate) struct StoredKeyName(String);

impl StoredKeyName {
    pub(crate) fn parse(text: String) -> Result<Self, Refusal> {
        check_name("name", &text, 0)?;
        Ok(Self(text))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// The type of a new stored key, with a value that fits it.
#[derive(Debug)]
pub(crate) struct NewValue {
    pub(crate) value_type: StoredKeyType,
    /// `None` for an AES key that the node generates.
    pub(crate) given: Option<Secret>,
}

impl NewValue {
    pub(crate) fn parse(value_type: Option<StoredKeyType>, value: Secret) -> Result<Self, Refusal> {
        let value_type = value_type.ok_or(Invalid::Missing { field: "type" })?;
        check_len("value", value.len(), 0, PLAINTEXT_BYTES_MAX, "")?;
        check_type_fields(&value_type)?;
        if let Some(reason) = find_mismatch(&value_type, value.len()) {
            return Err(StoredKeyRefusal::InvalidType { reason }.into());
        }
        Ok(Self { value_type, given: Some(value).filter(|value| !value.is_empty()) })
    }
}

/// Parses the key in a request. The alias of a managed key is refused here, because a decision would
/// create that key.
pub(crate) fn parse_parent(text: &str) -> Result<KeyRef, Refusal> {
    let parent = KeyRef::parse(text)?;
    if matches!(&parent.name, KeyName::Alias(it) if AliasName::service_in(it.as_str()).is_some()) {
        return Err(StoredKeyRefusal::UnfitParent { kind: "managed" }.into());
    }
    Ok(parent)
}

/// Empty for none.
pub(crate) fn parse_external_id(text: String) -> Result<String, Refusal> {
    check_name("externalId", &text, 0)?;
    Ok(text)
}

/// `None` for the unspecified state.
pub(crate) fn parse_state(found: i32) -> Result<Option<StoredKeyState>, Refusal> {
    let state = StoredKeyState::try_from(found);
    let state = state.map_err(|_| StoredKeyRefusal::UnknownState { found })?;
    Ok(Some(state).filter(|state| *state != StoredKeyState::Unspecified))
}

pub(crate) fn parse_attribute(
    attribute: StoredKeyAttribute,
) -> Result<StoredKeyAttribute, Refusal> {
    check_name("attribute.name", &attribute.name, 1)?;
    check_len("attribute.value", attribute.value.len(), 0, ATTRIBUTES_BYTES_MAX, "")?;
    Ok(attribute)
}

pub(crate) fn parse_attributes(list: Vec<StoredKeyAttribute>) -> Result<Attributes, Refusal> {
    let list = list.into_iter().map(parse_attribute).collect::<Result<_, _>>()?;
    let attributes = Attributes::new(list).ok_or(StoredKeyRefusal::RepeatedAttribute)?;
    check_len("attributes", attributes.bytes(), 0, ATTRIBUTES_BYTES_MAX, " bytes together")?;
    Ok(attributes)
}

/// Checks each field by itself, as a filter needs it.
pub(crate) fn check_type_fields(value_type: &StoredKeyType) -> Result<(), Refusal> {
    let StoredKeyType { kind, algorithm, format, .. } = value_type;
    check_len("type.format", format.len(), 0, FORMAT_BYTES_MAX, "")?;
    check_len("type.algorithm", algorithm.len(), 0, ALGORITHM_BYTES_MAX, "")?;
    let reason = if StoredKeyKind::try_from(*kind).is_err() {
        "the kind is unknown"
    } else if !algorithm.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it)) {
        "an algorithm consists of letters, digits, '-' and '_'"
    } else {
        return Ok(());
    };
    Err(StoredKeyRefusal::InvalidType { reason }.into())
}

/// Why a value of so many bytes cannot have the type. A value of 0 bytes is to be generated.
fn find_mismatch(value_type: &StoredKeyType, bytes: usize) -> Option<&'static str> {
    let StoredKeyType { algorithm, bits, .. } = value_type;
    let is_aes = algorithm == AES;
    Some(match value_type.kind() {
        StoredKeyKind::Unspecified => "the kind is missing",
        StoredKeyKind::SymmetricKey if algorithm.is_empty() || *bits == 0 => {
            "a symmetric key needs an algorithm and a number of bits"
        }
        StoredKeyKind::SecretData | StoredKeyKind::OpaqueObject
            if !algorithm.is_empty() || *bits != 0 =>
        {
            "only a symmetric key has an algorithm and a number of bits"
        }
        _ if is_aes && !AES_BITS.contains(bits) => "an AES key has 128, 192 or 256 bits",
        _ if is_aes && bytes != 0 && bytes * 8 != *bits as usize => {
            "the value does not have that number of bits"
        }
        _ if !is_aes && bytes == 0 => "the node generates only AES keys; give a value",
        _ => return None,
    })
}

fn check_name(field: &'static str, text: &str, bytes_min: usize) -> Result<(), Refusal> {
    check_len(field, text.len(), bytes_min, STORED_NAME_BYTES_MAX, "")?;
    match text.contains(char::is_control) {
        true => Err(StoredKeyRefusal::ControlCharacter { field }.into()),
        false => Ok(()),
    }
}
