//! All attributes of a stored key, as a client sees them.

use conclave_proto::record::{StoredKeyKind, StoredKeyState};
use conclave_proto::v1::StoredKeyMetadata;

use super::attribute::Attribute;
use super::material::{algorithm_code, object_type_of};
use super::rules::{self, Access};
use crate::kmip::wire::Value;
use crate::kmip::wire::codes::{state, usage};

/// The attributes that follow from the stored key, and then the stored ones, of all versions.
pub(in crate::kmip) fn attributes_of(key: &StoredKeyMetadata) -> Vec<Attribute> {
    let mut attributes = derive(key);
    let derived_len = attributes.len();
    for stored in key.attributes.iter().filter_map(Attribute::from_stored) {
        // A program that calls the cluster directly can store any name, but cannot forge a state.
        let is_reserved =
            matches!(stored.rule().access, Access::Derived | Access::Name | Access::Transition);
        let is_undone =
            stored.rule().access == Access::Revocation && key.state() == StoredKeyState::Active;
        if !is_reserved
            && !is_undone
            && find_value(&attributes[..derived_len], &stored.name).is_none()
        {
            attributes.push(stored);
        }
    }
    // `conclave stored-key create` sets no attributes.
    let has_mask = key.attributes.iter().any(|stored| stored.name == rules::USAGE_MASK);
    if !has_mask && is_symmetric(key) {
        attributes.push(Attribute::new(rules::USAGE_MASK, usage::ENCRYPT | usage::DECRYPT));
    }
    attributes
}

/// The value of the first instance of `name`.
pub(in crate::kmip) fn find_value<'a>(
    attributes: &'a [Attribute],
    name: &str,
) -> Option<&'a Value> {
    attributes.iter().find(|attribute| attribute.name == name).map(|attribute| &attribute.value)
}

/// A key from another server keeps its identifier.
pub(in crate::kmip) fn unique_identifier(key: &StoredKeyMetadata) -> &str {
    if key.external_id.is_empty() { &key.stored_key_id } else { &key.external_id }
}

fn derive(key: &StoredKeyMetadata) -> Vec<Attribute> {
    let mut attributes = vec![Attribute::new(rules::UNIQUE_IDENTIFIER, unique_identifier(key))];
    if !key.name.is_empty() {
        attributes.push(Attribute::for_name(&key.name));
    }
    if let Some(key_type) = &key.r#type {
        let object_type = object_type_of(key_type.kind());
        attributes.extend(object_type.map(|code| Attribute::new(rules::OBJECT_TYPE, code)));
        if is_symmetric(key) {
            let algorithm = algorithm_code(&key_type.algorithm);
            attributes.extend(algorithm.map(|code| Attribute::new(rules::ALGORITHM, code)));
            attributes.push(Attribute::new(rules::LENGTH, key_type.bits.cast_signed()));
        }
    }
    attributes.extend(state_code(key.state()).map(|code| Attribute::new(rules::STATE, code)));
    let dates = key.dates.unwrap_or_default();
    for (name, time_ms) in [
        (rules::INITIAL_DATE, dates.created_ms),
        (rules::ACTIVATION_DATE, dates.activated_ms),
        (rules::DEACTIVATION_DATE, dates.deactivated_ms),
        (rules::COMPROMISE_DATE, dates.compromised_ms),
        (rules::LAST_CHANGE_DATE, dates.changed_ms),
    ] {
        if time_ms != 0 {
            attributes.push(Attribute::new(name, Value::DateTime((time_ms / 1000).cast_signed())));
        }
    }
    attributes
}

fn is_symmetric(key: &StoredKeyMetadata) -> bool {
    key.r#type.as_ref().is_some_and(|key_type| key_type.kind() == StoredKeyKind::SymmetricKey)
}

fn state_code(state: StoredKeyState) -> Option<u32> {
    match state {
        StoredKeyState::Unspecified => None,
        StoredKeyState::PreActive => Some(state::PRE_ACTIVE),
        StoredKeyState::Active => Some(state::ACTIVE),
        StoredKeyState::Deactivated => Some(state::DEACTIVATED),
        StoredKeyState::Compromised => Some(state::COMPROMISED),
    }
}
