//! The values of attributes as the host sees them, and the search for objects.

use conclave_pkcs11_wire::{Object, Value};
use cryptoki_sys::{CK_ATTRIBUTE_TYPE, CK_RV, CKR_ATTRIBUTE_SENSITIVE, CKR_ATTRIBUTE_TYPE_INVALID};
use zeroize::Zeroizing;

/// An entry in the template of `C_FindObjectsInit` or `C_DeriveKey`.
pub(crate) struct TemplateEntry {
    pub(crate) kind: CK_ATTRIBUTE_TYPE,
    pub(crate) value: Vec<u8>,
}

pub(crate) fn meets_criteria(object: &Object, criteria: &[TemplateEntry]) -> bool {
    criteria.iter().all(|criterion| {
        read_attribute(object, criterion.kind).is_ok_and(|value| *value == criterion.value)
    })
}

/// The value in the layout of this machine. It may be a shared secret.
pub(crate) fn read_attribute(
    object: &Object,
    kind: CK_ATTRIBUTE_TYPE,
) -> Result<Zeroizing<Vec<u8>>, CK_RV> {
    match object.value(kind) {
        Some(Value::Bytes(bytes)) => Ok(Zeroizing::new(bytes.clone())),
        Some(Value::Numbers(numbers)) => {
            Ok(Zeroizing::new(numbers.iter().flat_map(|number| number.to_ne_bytes()).collect()))
        }
        Some(Value::Sensitive) => Err(CKR_ATTRIBUTE_SENSITIVE),
        None => Err(CKR_ATTRIBUTE_TYPE_INVALID),
    }
}
