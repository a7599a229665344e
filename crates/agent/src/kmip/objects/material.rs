//! The three types of objects, as Register sends them and Get returns them.

use conclave_proto::record::{StoredKeyKind, StoredKeyType};

use super::attribute::Attribute;
use super::rules;
use crate::kmip::wire::codes::{AES, key_format, object_type};
use crate::kmip::wire::{Failure, Fields, Item, Reason, Result, Tag, Value};

/// The codes of the symmetric algorithms, with their names in a stored key.
const ALGORITHMS: [(u32, &str); 9] = [
    (0x02, "3DES"),
    (AES, "AES"),
    (0x07, "HMAC-SHA1"),
    (0x08, "HMAC-SHA224"),
    (0x09, "HMAC-SHA256"),
    (0x0A, "HMAC-SHA384"),
    (0x0B, "HMAC-SHA512"),
    (0x11, "Camellia"),
    (0x1C, "ChaCha20"),
];
/// The Secret Data Type of a secret that no KMIP client has registered.
const SEED: u32 = 2;
/// The same for the Opaque Data Type, which has only vendors' values.
const FIRST_EXTENSION: u32 = 0x8000_0000;

/// The object in a Register request.
pub(in crate::kmip) struct Material<'a> {
    pub(in crate::kmip) key_type: StoredKeyType,
    /// Never empty, because the cluster would generate a key instead.
    pub(in crate::kmip) value: &'a [u8],
    /// The template's attributes, and those inside the key's value.
    pub(in crate::kmip) attributes: Vec<Attribute>,
}

/// The field `format` of a stored key: both numbers, in 4 big-endian bytes each.
struct Format {
    /// The Key Format Type.
    key_format: u32,
    /// The Secret Data Type or the Opaque Data Type.
    data_type: u32,
}

impl<'a> Material<'a> {
    /// `attributes` are those of the template.
    pub(in crate::kmip) fn parse(
        payload: Fields<'a>,
        mut attributes: Vec<Attribute>,
    ) -> Result<Self> {
        let mut key_type = StoredKeyType::default();
        let mut format = Format { key_format: key_format::OPAQUE, data_type: 0 };
        let value: &[u8] = match payload.required::<u32>(Tag::OBJECT_TYPE)? {
            object_type::SYMMETRIC_KEY => {
                let object: Fields<'_> = payload.required(Tag::SYMMETRIC_KEY)?;
                let block: Fields<'_> = object.required(Tag::KEY_BLOCK)?;
                format.key_format = block.required(Tag::KEY_FORMAT_TYPE)?;
                let value = parse_block(block, StoredKeyKind::SymmetricKey, &mut attributes)?;
                key_type = take_symmetric_type(block, &mut attributes)?;
                value
            }
            object_type::SECRET_DATA => {
                let object: Fields<'_> = payload.required(Tag::SECRET_DATA)?;
                let block: Fields<'_> = object.required(Tag::KEY_BLOCK)?;
                format.key_format = block.required(Tag::KEY_FORMAT_TYPE)?;
                format.data_type = object.required(Tag::SECRET_DATA_TYPE)?;
                key_type.set_kind(StoredKeyKind::SecretData);
                parse_block(block, StoredKeyKind::SecretData, &mut attributes)?
            }
            object_type::OPAQUE_OBJECT => {
                let object: Fields<'_> = payload.required(Tag::OPAQUE_OBJECT)?;
                format.data_type = object.required(Tag::OPAQUE_DATA_TYPE)?;
                key_type.set_kind(StoredKeyKind::OpaqueObject);
                object.required(Tag::OPAQUE_DATA_VALUE)?
            }
            _ => {
                return Err(Reason::InvalidField.because(
                    "the agent stores only symmetric keys, secret data and opaque objects",
                ));
            }
        };
        if value.is_empty() {
            return Err(Reason::InvalidField.because("the object has no bytes"));
        }
        key_type.format = [format.key_format, format.data_type].map(u32::to_be_bytes).concat();
        Ok(Self { key_type, value, attributes })
    }
}

impl Format {
    /// Stored keys from other programs get the usual format of their kind.
    fn of(key_type: &StoredKeyType) -> Self {
        if let ([key_format, data_type], []) = key_type.format.as_chunks::<4>() {
            let key_format = u32::from_be_bytes(*key_format);
            if key_formats(key_type.kind()).contains(&key_format) {
                return Self { key_format, data_type: u32::from_be_bytes(*data_type) };
            }
        }
        let is_secret = key_type.kind() == StoredKeyKind::SecretData;
        let data_type = if is_secret { SEED } else { FIRST_EXTENSION };
        Self { key_format: key_formats(key_type.kind())[0], data_type }
    }
}

/// The type for Create. Removes the algorithm and the length from `attributes`.
pub(in crate::kmip) fn aes_type(attributes: &mut Vec<Attribute>) -> Result<StoredKeyType> {
    let key_type = take_symmetric_type(Fields::default(), attributes)?;
    if algorithm_code(&key_type.algorithm) != Some(AES) {
        return Err(Reason::InvalidField.because("Create makes only AES keys; register other keys"));
    }
    Ok(key_type)
}

/// The object for Get, without attributes inside its value, on which old clients fail.
pub(in crate::kmip) fn encode_object(
    key_type: &StoredKeyType,
    value: &[u8],
    wanted_format: Option<u32>,
) -> Result<Item> {
    let format = Format::of(key_type);
    let key_format = wanted_format.unwrap_or(format.key_format);
    check_format(key_type.kind(), key_format)?;
    let material = match key_format {
        key_format::TRANSPARENT_SYMMETRIC_KEY => Value::from(vec![Item::new(Tag::KEY, value)]),
        _ => Value::from(value),
    };
    let mut block = vec![
        Item::new(Tag::KEY_FORMAT_TYPE, key_format),
        Item::new(Tag::KEY_VALUE, vec![Item::new(Tag::KEY_MATERIAL, material)]),
    ];
    Ok(match key_type.kind() {
        StoredKeyKind::SymmetricKey => {
            let algorithm = algorithm_code(&key_type.algorithm).ok_or_else(unknown_type)?;
            block.push(Item::new(Tag::CRYPTOGRAPHIC_ALGORITHM, algorithm));
            block.push(Item::new(Tag::CRYPTOGRAPHIC_LENGTH, key_type.bits.cast_signed()));
            Item::new(Tag::SYMMETRIC_KEY, vec![Item::new(Tag::KEY_BLOCK, block)])
        }
        StoredKeyKind::SecretData => {
            let data_type = Item::new(Tag::SECRET_DATA_TYPE, format.data_type);
            Item::new(Tag::SECRET_DATA, vec![data_type, Item::new(Tag::KEY_BLOCK, block)])
        }
        StoredKeyKind::OpaqueObject => {
            let data_type = Item::new(Tag::OPAQUE_DATA_TYPE, format.data_type);
            Item::new(Tag::OPAQUE_OBJECT, vec![data_type, Item::new(Tag::OPAQUE_DATA_VALUE, value)])
        }
        StoredKeyKind::Unspecified => return Err(unknown_type()),
    })
}

/// `None` for a kind of a newer version.
pub(in crate::kmip) fn object_type_of(kind: StoredKeyKind) -> Option<u32> {
    match kind {
        StoredKeyKind::Unspecified => None,
        StoredKeyKind::SymmetricKey => Some(object_type::SYMMETRIC_KEY),
        StoredKeyKind::SecretData => Some(object_type::SECRET_DATA),
        StoredKeyKind::OpaqueObject => Some(object_type::OPAQUE_OBJECT),
    }
}

pub(super) fn algorithm_code(name: &str) -> Option<u32> {
    ALGORITHMS.iter().find(|(_, known)| *known == name).map(|(code, _)| *code)
}

/// Returns the bytes of a Key Block, and adds the attributes inside its value to `attributes`.
fn parse_block<'a>(
    block: Fields<'a>,
    kind: StoredKeyKind,
    attributes: &mut Vec<Attribute>,
) -> Result<&'a [u8]> {
    if block.has(Tag::KEY_WRAPPING_DATA) {
        return Err(Reason::FeatureNotSupported.because("the agent takes no wrapped keys"));
    }
    if block.has(Tag::KEY_COMPRESSION_TYPE) {
        return Err(Reason::KeyCompressionTypeNotSupported.because("no object is compressed"));
    }
    let key_format = block.required(Tag::KEY_FORMAT_TYPE)?;
    check_format(kind, key_format)?;
    let value: Fields<'_> = block.required(Tag::KEY_VALUE)?;
    for attribute in Attribute::parse_all(value)? {
        if !attributes.contains(&attribute) {
            attributes.push(attribute);
        }
    }
    if key_format == key_format::TRANSPARENT_SYMMETRIC_KEY {
        return value.required::<Fields<'_>>(Tag::KEY_MATERIAL)?.required(Tag::KEY);
    }
    value.required(Tag::KEY_MATERIAL)
}

/// The algorithm and the length in `block` win over those in `attributes`, which are removed.
fn take_symmetric_type(
    block: Fields<'_>,
    attributes: &mut Vec<Attribute>,
) -> Result<StoredKeyType> {
    let mut algorithm: Option<u32> = block.optional(Tag::CRYPTOGRAPHIC_ALGORITHM)?;
    let mut length: Option<i32> = block.optional(Tag::CRYPTOGRAPHIC_LENGTH)?;
    for attribute in std::mem::take(attributes) {
        match (attribute.name.as_str(), &attribute.value) {
            (rules::ALGORITHM, Value::Enumeration(code)) => algorithm = algorithm.or(Some(*code)),
            (rules::LENGTH, Value::Integer(bits)) => length = length.or(Some(*bits)),
            _ => attributes.push(attribute),
        }
    }
    let name = ALGORITHMS.iter().find(|(code, _)| Some(*code) == algorithm).map(|(_, name)| *name);
    let bits = length.and_then(|bits| u32::try_from(bits).ok());
    let Some((name, bits)) = name.zip(bits) else {
        return Err(Reason::InvalidField
            .because("a symmetric key needs a length and a supported algorithm, such as AES"));
    };
    let kind = StoredKeyKind::SymmetricKey.into();
    Ok(StoredKeyType { kind, algorithm: name.to_owned(), bits, format: Vec::new() })
}

/// The formats that carry the same bytes, the usual one first.
fn key_formats(kind: StoredKeyKind) -> [u32; 2] {
    match kind {
        StoredKeyKind::SymmetricKey => [key_format::RAW, key_format::TRANSPARENT_SYMMETRIC_KEY],
        _ => [key_format::OPAQUE, key_format::RAW],
    }
}

fn check_format(kind: StoredKeyKind, key_format: u32) -> Result<()> {
    if key_formats(kind).contains(&key_format) {
        return Ok(());
    }
    Err(Reason::KeyFormatTypeNotSupported
        .because("this type of object has no such format; use Raw"))
}

fn unknown_type() -> Failure {
    Reason::GeneralFailure.because("the agent knows no KMIP type for this stored key")
}
