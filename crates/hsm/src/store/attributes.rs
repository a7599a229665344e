//! Judges the attributes of a secret or a private key. They are only the token's own claims.

use cryptoki::object::{Attribute, AttributeType, ObjectClass, ObjectHandle};
use cryptoki::session::Session;

use super::error::StoreError;

/// The length of a new secret, and the least of any secret, in bytes.
pub(super) const SECRET_LEN: usize = 32;

/// Refuses an unfit object. Otherwise returns the attributes that deserve a warning.
pub(super) fn judge_object(
    session: &Session,
    class: ObjectClass,
    handle: ObjectHandle,
) -> Result<Vec<&'static str>, StoreError> {
    let wanted = [
        AttributeType::Private,
        AttributeType::Sensitive,
        AttributeType::Sign,
        AttributeType::Derive,
        AttributeType::Decrypt,
        AttributeType::Unwrap,
        AttributeType::Modifiable,
        AttributeType::Extractable,
        match class {
            ObjectClass::SECRET_KEY => AttributeType::ValueLen,
            _ => AttributeType::AlwaysAuthenticate,
        },
    ];
    let attributes = session.get_attributes(handle, &wanted)?;
    if let Some(defect) = find_defect(&attributes) {
        return Err(StoreError::Unusable(format!(
            "the object {defect}; use an object from `conclave hsm create-key`"
        )));
    }
    let mut weaknesses = Vec::new();
    if !attributes.contains(&Attribute::Modifiable(false)) {
        weaknesses.push("modifiable");
    }
    if !attributes.contains(&Attribute::Extractable(false)) {
        weaknesses.push("extractable");
    }
    Ok(weaknesses)
}

fn find_defect(attributes: &[Attribute]) -> Option<&'static str> {
    if !attributes.contains(&Attribute::Sensitive(true)) {
        return Some("is readable (CKA_SENSITIVE is not true)");
    }
    attributes.iter().find_map(|attribute| match attribute {
        Attribute::Private(false) => Some("works without the PIN (CKA_PRIVATE is false)"),
        Attribute::Sign(false) => Some("cannot sign (CKA_SIGN is false)"),
        Attribute::Derive(true) => Some("can derive keys, which may leak it (CKA_DERIVE is true)"),
        Attribute::Decrypt(true) => Some("can decrypt (CKA_DECRYPT is true)"),
        Attribute::Unwrap(true) => Some("can unwrap keys (CKA_UNWRAP is true)"),
        Attribute::AlwaysAuthenticate(true) => {
            Some("needs a PIN for each use (CKA_ALWAYS_AUTHENTICATE is true)")
        }
        // Some tokens report 0 for an imported secret.
        Attribute::ValueLen(len) if (1..SECRET_LEN).contains(&usize::from(*len)) => {
            Some("has fewer than 32 bytes")
        }
        _ => None,
    })
}
