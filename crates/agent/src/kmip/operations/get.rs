//! Get, GetAttributes and GetAttributeList.

use conclave_crypto::sha256;

use super::context::{Context, id_item};
use crate::kmip::objects::{
    Attribute, attributes_of, encode_object, find_value, object_type_of, rules,
};
use crate::kmip::wire::codes::{key_format, object_type};
use crate::kmip::wire::{Failure, Fields, Item, Reason, Result, Tag, Value, Version};

/// The Hashing Algorithm of a Digest.
const SHA_256: u32 = 6;
/// What holds for every stored key.
const CONSTANTS: [(&str, bool); 4] = [
    (rules::SENSITIVE, false),
    (rules::ALWAYS_SENSITIVE, false),
    (rules::EXTRACTABLE, true),
    (rules::NEVER_EXTRACTABLE, false),
];

pub(super) async fn get(context: &Context<'_>, payload: Fields<'_>) -> Result<Vec<Item>> {
    if payload.has(Tag::KEY_COMPRESSION_TYPE) {
        return Err(Reason::KeyCompressionTypeNotSupported.because("no object is compressed"));
    }
    // A client that asks for a wrapped key must not get a plain one.
    payload.allow_only(&[Tag::UNIQUE_IDENTIFIER, Tag::KEY_FORMAT_TYPE, Tag::KEY_WRAP_TYPE])?;
    let wanted_format: Option<u32> = payload.optional(Tag::KEY_FORMAT_TYPE)?;
    let id = context.target(payload)?;
    let key = context.parent.fetch(&id).await?;
    let key_type = key.metadata.r#type.unwrap_or_default();
    let object = encode_object(&key_type, &key.value, wanted_format)?;
    let object_type = object_type_of(key_type.kind()).expect("the kind has an encoding");
    Ok(vec![Item::new(Tag::OBJECT_TYPE, object_type), id_item(&id), object])
}

/// A name that the object lacks is no error.
pub(super) async fn get_attributes(
    context: &Context<'_>,
    payload: Fields<'_>,
) -> Result<Vec<Item>> {
    payload.allow_only(&[Tag::UNIQUE_IDENTIFIER, Tag::ATTRIBUTE_NAME])?;
    let names: Vec<&str> = payload.repeated(Tag::ATTRIBUTE_NAME)?;
    let id = context.target(payload)?;
    let mut attributes = read_attributes(context, &id).await?;
    if names.is_empty() {
        // PyKMIP fails on a response with this attribute, so only a client that names it gets it.
        attributes.retain(|attribute| attribute.name != rules::REVOCATION_REASON);
    } else {
        // Likewise for these, because several libraries fail on an attribute that they do not know.
        for constant in CONSTANTS.map(|(name, value)| Attribute::new(name, value)) {
            if constant.rule().since <= context.version
                && find_value(&attributes, &constant.name).is_none()
            {
                attributes.push(constant);
            }
        }
        let is_key = find_value(&attributes, rules::OBJECT_TYPE)
            == Some(&Value::Enumeration(object_type::SYMMETRIC_KEY));
        if is_key && names.contains(&rules::DIGEST) {
            attributes.extend(read_digest(context, &id).await?);
        }
        attributes.retain(|attribute| names.contains(&attribute.name.as_str()));
        attributes.sort_by_cached_key(|it| names.iter().position(|name| *name == it.name));
    }
    let mut response = vec![id_item(&id)];
    response.extend(attributes.iter().map(Attribute::to_item));
    Ok(response)
}

pub(super) async fn get_attribute_list(
    context: &Context<'_>,
    payload: Fields<'_>,
) -> Result<Vec<Item>> {
    payload.allow_only(&[Tag::UNIQUE_IDENTIFIER])?;
    let id = context.target(payload)?;
    let mut attributes = read_attributes(context, &id).await?;
    // The instances of a name are adjacent.
    attributes.dedup_by(|next, previous| next.name == previous.name);
    let mut response = vec![id_item(&id)];
    response.extend(attributes.iter().map(|it| Item::new(Tag::ATTRIBUTE_NAME, it.name.as_str())));
    Ok(response)
}

/// The attributes that the request's version has.
async fn read_attributes(context: &Context<'_>, id: &str) -> Result<Vec<Attribute>> {
    let mut attributes = attributes_of(&context.parent.describe(id).await?);
    attributes.retain(|attribute| attribute.rule().since <= context.version);
    Ok(attributes)
}

/// A digest confirms a guess of the value, so it costs a read. `None` if that is not permitted.
async fn read_digest(context: &Context<'_>, id: &str) -> Result<Option<Attribute>> {
    let key = match context.parent.fetch(id).await.map_err(Failure::from) {
        Err(failure) if failure.reason == Reason::PermissionDenied => return Ok(None),
        fetched => fetched?,
    };
    let digest = Item::new(Tag::DIGEST_VALUE, sha256(&[key.value.as_slice()]).as_slice());
    let mut fields = vec![Item::new(Tag::HASHING_ALGORITHM, SHA_256), digest];
    if context.version >= Version::V1_1 {
        fields.push(Item::new(Tag::KEY_FORMAT_TYPE, key_format::RAW));
    }
    Ok(Some(Attribute::new(rules::DIGEST, fields)))
}
