//! The wrapping keys in the token: found by label, generated on demand, and validated before use.
//!
//! The keys are AES-256 keys that encrypt a node's shares. Wrapping uses `C_Encrypt` and not
//! `C_WrapKey`, so the keys have `CKA_ENCRYPT` and lack `CKA_WRAP`. Each key gets a random
//! `CKA_ID`, which is stored with the ciphertext and selects the key for decryption.

use std::num::NonZeroUsize;

use conclave_crypto::{Entropy, SystemEntropy};
use cryptoki::mechanism::Mechanism;
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use cryptoki::session::Session;
use cryptoki::types::Ulong;

use crate::clock::CallClock;
use crate::error::HsmError;
use crate::label::KeyLabel;
use crate::wrapped::{KEY_ID_LEN, KeyId};

/// The length of a key, in bytes.
const KEY_LEN: Ulong = Ulong::new(32);

/// A key in the token.
pub(crate) struct TokenKey {
    pub(crate) handle: ObjectHandle,
    pub(crate) id: KeyId,
}

/// The key operations of a session.
pub(crate) struct Keys<'a> {
    pub(crate) session: &'a Session,
    pub(crate) clock: &'a CallClock,
}

impl Keys<'_> {
    /// Finds or generates the key with `label`, and validates all attributes.
    pub(crate) fn find_or_generate(&self, label: &KeyLabel) -> Result<TokenKey, HsmError> {
        let handles = self.find(&[Attribute::Label(label.as_str().as_bytes().to_vec())])?;
        match handles.as_slice() {
            [] => self.generate(label),
            [only] => self.validate(label, *only),
            several => Err(HsmError::DuplicateKeys { label: label.clone(), found: several.len() }),
        }
    }

    /// Finds the key with `label` and `id`, for decryption. The attributes were validated at
    /// encryption. Validating again could only lock a node out of its share.
    pub(crate) fn find_by_id(&self, label: &KeyLabel, id: KeyId) -> Result<TokenKey, HsmError> {
        let handles = self.find(&[
            Attribute::Label(label.as_str().as_bytes().to_vec()),
            Attribute::Id(id.0.to_vec()),
        ])?;
        match handles.as_slice() {
            [] => Err(HsmError::KeyAbsent { label: label.clone() }),
            [only] => Ok(TokenKey { handle: *only, id }),
            several => Err(HsmError::DuplicateKeys { label: label.clone(), found: several.len() }),
        }
    }

    pub(crate) fn destroy(&self, label: &KeyLabel) -> Result<bool, HsmError> {
        let template = [Attribute::Label(label.as_str().as_bytes().to_vec())];
        let handles = self.find(&template)?;
        for handle in &handles {
            self.clock.call(|| self.session.destroy_object(*handle))?;
        }
        if !handles.is_empty() && !self.find(&template)?.is_empty() {
            return Err(HsmError::NotDestroyed { label: label.clone() });
        }
        Ok(!handles.is_empty())
    }

    pub(crate) fn list(&self, prefix: &str) -> Result<Vec<KeyLabel>, HsmError> {
        let mut labels = Vec::new();
        for handle in self.find(&[Attribute::KeyType(KeyType::AES)])? {
            let wanted = [AttributeType::Label];
            for attribute in self.clock.call(|| self.session.get_attributes(handle, &wanted))? {
                // Keys of other applications may have labels that are not a valid `KeyLabel`.
                if let Attribute::Label(bytes) = attribute
                    && let Ok(text) = std::str::from_utf8(&bytes)
                    && text.starts_with(prefix)
                    && let Ok(label) = text.parse()
                {
                    labels.push(label);
                }
            }
        }
        labels.sort_unstable();
        labels.dedup();
        Ok(labels)
    }

    /// Finds the persistent secret keys that match `attributes`.
    fn find(&self, attributes: &[Attribute]) -> Result<Vec<ObjectHandle>, HsmError> {
        let mut template = vec![Attribute::Class(ObjectClass::SECRET_KEY), Attribute::Token(true)];
        template.extend_from_slice(attributes);
        // `cryptoki` ends a search at the first short page, but PKCS#11 at an empty page. With a
        // page of one object, both rules agree.
        let start = || self.session.iter_objects_with_cache_size(&template, NonZeroUsize::MIN);
        let mut search = self.clock.call(start)?;
        let handles =
            std::iter::from_fn(|| self.clock.call(|| search.next().transpose()).transpose())
                .collect();
        self.clock.time(|| drop(search));
        handles
    }

    fn generate(&self, label: &KeyLabel) -> Result<TokenKey, HsmError> {
        let mut id = [0; KEY_ID_LEN];
        SystemEntropy.fill(&mut id);
        let template = [
            Attribute::Class(ObjectClass::SECRET_KEY),
            Attribute::KeyType(KeyType::AES),
            Attribute::ValueLen(KEY_LEN),
            Attribute::Token(true),
            Attribute::Private(true),
            Attribute::Sensitive(true),
            Attribute::Extractable(false),
            Attribute::Encrypt(true),
            Attribute::Decrypt(true),
            Attribute::Wrap(false),
            Attribute::Unwrap(false),
            Attribute::Label(label.as_str().as_bytes().to_vec()),
            Attribute::Id(id.to_vec()),
        ];
        let handle =
            self.clock.call(|| self.session.generate_key(&Mechanism::AesKeyGen, &template))?;
        let unsuitable = match self.validate(label, handle) {
            Ok(found) if found.id == KeyId(id) => return Ok(found),
            Ok(_) => HsmError::KeyUnsuitable {
                label: label.clone(),
                cause: "the token assigned a different CKA_ID",
            },
            Err(error) => error,
        };
        if matches!(unsuitable, HsmError::KeyUnsuitable { .. }) {
            // A later call must not find the unfit key. If the removal fails, later calls refuse
            // the key.
            let _ = self.clock.call(|| self.session.destroy_object(handle));
        }
        Err(unsuitable)
    }

    /// Reads the attributes of a key, and refuses a key that is unsafe to use.
    fn validate(&self, label: &KeyLabel, handle: ObjectHandle) -> Result<TokenKey, HsmError> {
        let wanted = [
            AttributeType::KeyType,
            AttributeType::ValueLen,
            AttributeType::Token,
            AttributeType::Private,
            AttributeType::Sensitive,
            AttributeType::AlwaysSensitive,
            AttributeType::Extractable,
            AttributeType::NeverExtractable,
            AttributeType::Encrypt,
            AttributeType::Decrypt,
            AttributeType::Wrap,
            AttributeType::Unwrap,
            AttributeType::Id,
        ];
        let attributes = self.clock.call(|| self.session.get_attributes(handle, &wanted))?;
        let mut id = None;
        for attribute in &attributes {
            if let Attribute::Id(bytes) = attribute {
                id = <[u8; KEY_ID_LEN]>::try_from(bytes.as_slice()).ok();
            }
        }
        let unsuitable = |cause| Err(HsmError::KeyUnsuitable { label: label.clone(), cause });
        match (find_defect(&attributes), id) {
            (Some(cause), _) => unsuitable(cause),
            (None, None) => unsuitable("the CKA_ID was not generated by Conclave"),
            (None, Some(id)) => Ok(TokenKey { handle, id: KeyId(id) }),
        }
    }
}

/// The reason to refuse a key, if any. A missing attribute is a defect only if the attribute is
/// essential: some tokens do not report `CKA_NEVER_EXTRACTABLE` for secret keys.
fn find_defect(attributes: &[Attribute]) -> Option<&'static str> {
    for attribute in attributes {
        let wrong = match attribute {
            Attribute::KeyType(kind) if *kind != KeyType::AES => "not an AES key",
            Attribute::ValueLen(length) if *length != KEY_LEN => "not a 256-bit key",
            Attribute::Token(false) => "not persistent (CKA_TOKEN is false)",
            Attribute::Private(false) => "usable without the PIN (CKA_PRIVATE is false)",
            Attribute::Sensitive(false) => "readable (CKA_SENSITIVE is false)",
            Attribute::AlwaysSensitive(false) => {
                "formerly readable (CKA_ALWAYS_SENSITIVE is false)"
            }
            Attribute::Extractable(true) => "extractable (CKA_EXTRACTABLE is true)",
            Attribute::NeverExtractable(false) => {
                "imported or formerly extractable (CKA_NEVER_EXTRACTABLE is false)"
            }
            Attribute::Encrypt(false) | Attribute::Decrypt(false) => {
                "CKA_ENCRYPT or CKA_DECRYPT is false"
            }
            Attribute::Wrap(true) | Attribute::Unwrap(true) => "CKA_WRAP or CKA_UNWRAP is true",
            _ => continue,
        };
        return Some(wrong);
    }
    let is_reported =
        |wanted: AttributeType| attributes.iter().any(|a| a.attribute_type() == wanted);
    let essential = [
        AttributeType::KeyType,
        AttributeType::Token,
        AttributeType::Sensitive,
        AttributeType::Extractable,
    ];
    if essential.into_iter().all(is_reported) {
        return None;
    }
    Some("the token does not report whether the key is a non-extractable AES key")
}
