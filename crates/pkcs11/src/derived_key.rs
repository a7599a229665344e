//! The result of `C_DeriveKey`: a session object from which the host reads the shared secret.

use std::collections::BTreeMap;

use conclave_pkcs11_wire::{Attribute, Object, Value};
use cryptoki_sys::*;
use zeroize::Zeroize;

use crate::search::TemplateEntry;

/// The limit on a label and an id.
const NAME_BYTES_MAX: usize = 256;
/// Hosts set these flags out of habit. They have no effect, as no mechanism takes a secret key.
const IDLE_FLAGS: [CK_ATTRIBUTE_TYPE; 10] = [
    CKA_PRIVATE,
    CKA_MODIFIABLE,
    CKA_COPYABLE,
    CKA_ENCRYPT,
    CKA_DECRYPT,
    CKA_SIGN,
    CKA_VERIFY,
    CKA_WRAP,
    CKA_UNWRAP,
    CKA_DERIVE,
];
/// The secret is in the host's memory, so the library cannot promise to protect it.
const FIXED_FLAGS: [(CK_ATTRIBUTE_TYPE, bool); 7] = [
    (CKA_TOKEN, false),
    (CKA_LOCAL, false),
    (CKA_SENSITIVE, false),
    (CKA_ALWAYS_SENSITIVE, false),
    (CKA_EXTRACTABLE, true),
    (CKA_NEVER_EXTRACTABLE, false),
    (CKA_DESTROYABLE, true),
];

/// Wipes its value when it is dropped.
pub(crate) struct DerivedKey(Object);

/// A checked template. It is parsed first, so that a wrong one causes no call of the cluster.
pub(crate) struct KeyTemplate {
    attributes: BTreeMap<CK_ATTRIBUTE_TYPE, Value>,
    value_len: usize,
}

impl DerivedKey {
    /// PKCS#11 shortens a secret by dropping its first bytes.
    pub(crate) fn new(template: KeyTemplate, secret: &[u8]) -> Result<Self, CK_RV> {
        let KeyTemplate { mut attributes, value_len } = template;
        let start = secret.len().checked_sub(value_len).ok_or(CKR_DEVICE_ERROR)?;
        attributes.insert(CKA_VALUE, Value::Bytes(secret[start..].to_vec()));
        let attributes = attributes.into_iter().map(|(kind, value)| Attribute { kind, value });
        Ok(Self(Object { attributes: attributes.collect() }))
    }

    pub(crate) fn object(&self) -> &Object {
        &self.0
    }
}

impl Drop for DerivedKey {
    fn drop(&mut self) {
        for attribute in &mut self.0.attributes {
            if let Value::Bytes(bytes) = &mut attribute.value {
                bytes.zeroize();
            }
        }
    }
}

impl KeyTemplate {
    pub(crate) fn parse(entries: Vec<TemplateEntry>, secret_len: usize) -> Result<Self, CK_RV> {
        let mut attributes = default_attributes();
        let mut key_type = CKK_GENERIC_SECRET;
        let mut requested_len = 0;
        for TemplateEntry { kind, value } in entries {
            match kind {
                CKA_KEY_TYPE => key_type = parse_number(&value)?,
                CKA_VALUE_LEN => requested_len = parse_number(&value)?,
                CKA_CLASS if parse_number(&value)? == CKO_SECRET_KEY => {}
                CKA_LABEL | CKA_ID if value.len() <= NAME_BYTES_MAX => {
                    attributes.insert(kind, Value::Bytes(value));
                }
                CKA_CLASS | CKA_LABEL | CKA_ID => return Err(CKR_ATTRIBUTE_VALUE_INVALID),
                _ if !attributes.contains_key(&kind) => return Err(CKR_ATTRIBUTE_TYPE_INVALID),
                _ if IDLE_FLAGS.contains(&kind) => {
                    attributes.insert(kind, encode_flag(parse_flag(&value)?));
                }
                _ if FIXED_FLAGS.contains(&(kind, parse_flag(&value)?)) => {}
                CKA_TOKEN => return Err(CKR_TOKEN_WRITE_PROTECTED),
                _ => return Err(CKR_ATTRIBUTE_VALUE_INVALID),
            }
        }
        let value_len = match usize::try_from(requested_len) {
            Ok(0) => secret_len,
            Ok(len) if len <= secret_len => len,
            _ => return Err(CKR_TEMPLATE_INCONSISTENT),
        };
        if !matches!((key_type, value_len), (CKK_GENERIC_SECRET, _) | (CKK_AES, 16 | 24 | 32)) {
            return Err(CKR_TEMPLATE_INCONSISTENT);
        }
        attributes.insert(CKA_KEY_TYPE, Value::Numbers(vec![key_type]));
        attributes.insert(CKA_VALUE_LEN, Value::Numbers(vec![value_len as CK_ULONG]));
        Ok(Self { attributes, value_len })
    }
}

fn default_attributes() -> BTreeMap<CK_ATTRIBUTE_TYPE, Value> {
    let mut attributes = BTreeMap::from([(CKA_CLASS, Value::Numbers(vec![CKO_SECRET_KEY]))]);
    attributes.extend([CKA_LABEL, CKA_ID].map(|kind| (kind, Value::Bytes(Vec::new()))));
    attributes.extend(IDLE_FLAGS.map(|kind| (kind, encode_flag(false))));
    attributes.extend(FIXED_FLAGS.map(|(kind, is_set)| (kind, encode_flag(is_set))));
    attributes
}

fn encode_flag(is_set: bool) -> Value {
    Value::Bytes(vec![is_set.into()])
}

fn parse_flag(value: &[u8]) -> Result<bool, CK_RV> {
    match value {
        [byte] => Ok(*byte != 0),
        _ => Err(CKR_ATTRIBUTE_VALUE_INVALID),
    }
}

fn parse_number(value: &[u8]) -> Result<CK_ULONG, CK_RV> {
    value.try_into().map(CK_ULONG::from_ne_bytes).map_err(|_| CKR_ATTRIBUTE_VALUE_INVALID)
}
