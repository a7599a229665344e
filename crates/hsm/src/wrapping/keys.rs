//! The wrapping keys in the token: found by label, generated on demand, and validated before use.
//!
//! A key is an AES-256 key or an RSA-2048 key pair. Wrapping never uses `C_WrapKey`, so the keys
//! lack `CKA_WRAP`. Each key gets a random `CKA_ID`, which is stored with the ciphertext and selects
//! the key for decryption.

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
use crate::wrapping::mechanism::WrapMechanism;

/// The length of an AES key, in bytes.
const KEY_LEN: Ulong = Ulong::new(32);
/// The size of an RSA key. Every TPM has this size, and small tokens need minutes for larger keys.
const RSA_BITS: Ulong = Ulong::new(2048);
const RSA_EXPONENT: [u8; 3] = [1, 0, 1];

/// A key in the token.
pub(crate) struct TokenKey {
    pub(crate) handle: ObjectHandle,
    pub(crate) id: KeyId,
}

/// The key operations of a session.
#[derive(Clone, Copy)]
pub(crate) struct Keys<'a> {
    pub(crate) session: &'a Session,
    pub(crate) clock: &'a CallClock,
}

impl Keys<'_> {
    /// Finds or generates the key with `label`, and validates all attributes.
    pub(crate) fn find_or_generate(
        &self,
        mechanism: WrapMechanism,
        label: &KeyLabel,
    ) -> Result<TokenKey, HsmError> {
        let handles = self.find(class_of(mechanism), &[label_attribute(label)])?;
        match handles.as_slice() {
            [] => self.generate(mechanism, label),
            [only] => self.validate(mechanism, label, *only),
            several => Err(HsmError::DuplicateKeys { label: label.clone(), found: several.len() }),
        }
    }

    /// Finds the key with `label` and `id`, for decryption. The attributes were validated at
    /// encryption. Validating again could only lock a node out of its share.
    pub(crate) fn find_by_id(
        &self,
        mechanism: WrapMechanism,
        label: &KeyLabel,
        id: KeyId,
    ) -> Result<TokenKey, HsmError> {
        let handles = self
            .find(class_of(mechanism), &[label_attribute(label), Attribute::Id(id.0.to_vec())])?;
        match handles.as_slice() {
            [] => Err(HsmError::KeyAbsent { label: label.clone() }),
            [only] => Ok(TokenKey { handle: *only, id }),
            several => Err(HsmError::DuplicateKeys { label: label.clone(), found: several.len() }),
        }
    }

    /// Destroys the keys of both mechanisms, because new firmware can change a token's mechanism.
    pub(crate) fn destroy(&self, label: &KeyLabel) -> Result<bool, HsmError> {
        let template = [label_attribute(label)];
        let mut classes_found = Vec::new();
        // The public key goes first: after a crash, `list` finds only a remaining private key.
        for class in [ObjectClass::PUBLIC_KEY, ObjectClass::PRIVATE_KEY, ObjectClass::SECRET_KEY] {
            for handle in self.find(class, &template)? {
                let destroyed = self.clock.call(|| self.session.destroy_object(handle));
                // Some tokens remove a public key only together with the private key.
                if class != ObjectClass::PUBLIC_KEY {
                    destroyed?;
                }
                classes_found.push(class);
            }
        }
        for class in &classes_found {
            if !self.find(*class, &template)?.is_empty() {
                return Err(HsmError::NotDestroyed { label: label.clone() });
            }
        }
        Ok(!classes_found.is_empty())
    }

    pub(crate) fn list(&self, prefix: &str) -> Result<Vec<KeyLabel>, HsmError> {
        let mut handles =
            self.find(ObjectClass::SECRET_KEY, &[Attribute::KeyType(KeyType::AES)])?;
        handles.extend(self.find(ObjectClass::PRIVATE_KEY, &[Attribute::KeyType(KeyType::RSA)])?);
        let mut labels = Vec::new();
        for handle in handles {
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

    /// Finds the persistent keys that match `attributes`.
    fn find(
        &self,
        class: ObjectClass,
        attributes: &[Attribute],
    ) -> Result<Vec<ObjectHandle>, HsmError> {
        let mut template = vec![Attribute::Class(class), Attribute::Token(true)];
        if class == ObjectClass::PRIVATE_KEY {
            // Some tokens accept a key without `CKA_PRIVATE` from somebody who lacks the PIN.
            template.push(Attribute::Private(true));
        }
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

    fn generate(&self, mechanism: WrapMechanism, label: &KeyLabel) -> Result<TokenKey, HsmError> {
        let mut id = [0; KEY_ID_LEN];
        SystemEntropy.fill(&mut id);
        let names = [label_attribute(label), Attribute::Id(id.to_vec())];
        let mut template = vec![
            Attribute::Class(class_of(mechanism)),
            Attribute::KeyType(key_type_of(mechanism)),
            Attribute::Token(true),
            Attribute::Private(true),
            Attribute::Sensitive(true),
            Attribute::Extractable(false),
            Attribute::Decrypt(true),
            Attribute::Unwrap(false),
        ];
        template.extend_from_slice(&names);
        let (public, handle) = match mechanism {
            WrapMechanism::AesGcm => {
                template.extend([
                    Attribute::ValueLen(KEY_LEN),
                    Attribute::Encrypt(true),
                    Attribute::Wrap(false),
                ]);
                let generate = || self.session.generate_key(&Mechanism::AesKeyGen, &template);
                (None, self.clock.call(generate)?)
            }
            WrapMechanism::RsaOaep => {
                template.push(Attribute::Sign(true));
                let (public, private) = self.generate_pair(&names, &template)?;
                (Some(public), private)
            }
        };
        let mut refusal = match self.validate_new(mechanism, label, KeyId(id), handle) {
            Err(error @ (HsmError::KeyUnsuitable { .. } | HsmError::LabelLost { .. })) => error,
            other => return other,
        };
        // The unfit key goes by its handles, because a search may miss it. If the removal fails,
        // later calls refuse the key.
        let removed = self.clock.call(|| self.session.destroy_object(handle));
        if let Some(public) = public {
            let _ = self.clock.call(|| self.session.destroy_object(public));
        }
        if let HsmError::LabelLost { leftover_id, .. } = &mut refusal {
            let remains = || self.find(class_of(mechanism), &[Attribute::Id(id.to_vec())]);
            if removed.is_err() || !remains().is_ok_and(|handles| handles.is_empty()) {
                *leftover_id = Some(format!("{:032x}", u128::from_be_bytes(id)));
            }
        }
        Err(refusal)
    }

    /// Validates a generated key, and proves that `list` and `destroy` can find it by its label.
    /// Some tokens, such as NetHSM, drop the label of a key that has a `CKA_ID`.
    fn validate_new(
        &self,
        mechanism: WrapMechanism,
        label: &KeyLabel,
        id: KeyId,
        handle: ObjectHandle,
    ) -> Result<TokenKey, HsmError> {
        let key = self.validate(mechanism, label, handle)?;
        let template = [label_attribute(label)];
        let wanted = [AttributeType::Label];
        let stored = self.clock.call(|| self.session.get_attributes(handle, &wanted))?;
        if stored != template || self.find(class_of(mechanism), &template)?.is_empty() {
            return Err(HsmError::LabelLost { label: label.clone(), leftover_id: None });
        }
        if key.id != id {
            let cause = "the token assigned a different CKA_ID";
            return Err(HsmError::KeyUnsuitable { label: label.clone(), cause });
        }
        Ok(key)
    }

    /// Generates an RSA key pair, and returns the public and the private key.
    fn generate_pair(
        &self,
        names: &[Attribute],
        private: &[Attribute],
    ) -> Result<(ObjectHandle, ObjectHandle), HsmError> {
        let mut public = vec![
            Attribute::Class(ObjectClass::PUBLIC_KEY),
            Attribute::KeyType(KeyType::RSA),
            Attribute::Token(true),
            Attribute::ModulusBits(RSA_BITS),
            Attribute::PublicExponent(RSA_EXPONENT.to_vec()),
            Attribute::Encrypt(true),
            Attribute::Verify(true),
            Attribute::Wrap(false),
        ];
        public.extend_from_slice(names);
        let generate =
            || self.session.generate_key_pair(&Mechanism::RsaPkcsKeyPairGen, &public, private);
        self.clock.call_slow(generate)
    }

    /// Reads the attributes of a key, and refuses a key that is unsafe to use.
    fn validate(
        &self,
        mechanism: WrapMechanism,
        label: &KeyLabel,
        handle: ObjectHandle,
    ) -> Result<TokenKey, HsmError> {
        let mut wanted = vec![
            AttributeType::KeyType,
            AttributeType::Token,
            AttributeType::Private,
            AttributeType::Sensitive,
            AttributeType::AlwaysSensitive,
            AttributeType::Extractable,
            AttributeType::NeverExtractable,
            AttributeType::Decrypt,
            AttributeType::Id,
        ];
        match mechanism {
            WrapMechanism::AesGcm => wanted.extend([
                AttributeType::ValueLen,
                AttributeType::Encrypt,
                AttributeType::Wrap,
                AttributeType::Unwrap,
            ]),
            // With a public key, `CKA_UNWRAP` allows nothing that `CKA_DECRYPT` does not.
            WrapMechanism::RsaOaep => wanted.push(AttributeType::Sign),
        }
        let attributes = self.clock.call(|| self.session.get_attributes(handle, &wanted))?;
        let mut id = None;
        for attribute in &attributes {
            if let Attribute::Id(bytes) = attribute {
                id = <[u8; KEY_ID_LEN]>::try_from(bytes.as_slice()).ok();
            }
        }
        let unsuitable = |cause| Err(HsmError::KeyUnsuitable { label: label.clone(), cause });
        match (find_defect(key_type_of(mechanism), &attributes), id) {
            (Some(cause), _) => unsuitable(cause),
            (None, None) => unsuitable("the CKA_ID was not generated by Conclave"),
            (None, Some(id)) => Ok(TokenKey { handle, id: KeyId(id) }),
        }
    }
}

fn label_attribute(label: &KeyLabel) -> Attribute {
    Attribute::Label(label.as_str().as_bytes().to_vec())
}

/// The class of the object that decrypts.
fn class_of(mechanism: WrapMechanism) -> ObjectClass {
    match mechanism {
        WrapMechanism::AesGcm => ObjectClass::SECRET_KEY,
        WrapMechanism::RsaOaep => ObjectClass::PRIVATE_KEY,
    }
}

fn key_type_of(mechanism: WrapMechanism) -> KeyType {
    match mechanism {
        WrapMechanism::AesGcm => KeyType::AES,
        WrapMechanism::RsaOaep => KeyType::RSA,
    }
}

/// The reason to refuse a key, if any. A missing attribute is a defect only if the attribute is
/// essential: some tokens do not report `CKA_NEVER_EXTRACTABLE` for secret keys.
fn find_defect(key_type: KeyType, attributes: &[Attribute]) -> Option<&'static str> {
    for attribute in attributes {
        let wrong = match attribute {
            Attribute::KeyType(kind) if *kind != key_type => "the key type is wrong",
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
            Attribute::Sign(false) => "CKA_SIGN is false",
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
    Some("the token does not report whether the key is non-extractable")
}
