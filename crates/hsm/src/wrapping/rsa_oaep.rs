//! Wrapping with RSA-OAEP, for tokens without AES-GCM: TPMs, USB HSMs and smart cards.
//!
//! The node encrypts with the public key, and the token decrypts. Anybody can encrypt, so a *tag*
//! authenticates the ciphertext and the associated data: the hash of the token's PKCS #1 v1.5
//! signature. Such a signature is deterministic, so the token checks a tag by signing again. A
//! check with the public key would trust an attribute that tpm2-pkcs11 keeps in a plain file.
//!
//! The tag is checked first. So the token never decrypts a foreign ciphertext, and is no padding
//! oracle. A single key signs and decrypts, because a TPM has no room for two new key pairs.

use conclave_crypto::rsa::{EncryptingKey, Oaep, Padding, Scheme, VerifyingKey};
use conclave_crypto::{Hash, Secret, SigningInput, sha256, sha256_secret};
use cryptoki::context::Function;
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::rsa::{PkcsMgfType, PkcsOaepParams, PkcsOaepSource};
use cryptoki::mechanism::{Mechanism, MechanismType};
use cryptoki::object::{Attribute, AttributeType};

use crate::error::{HsmError, classify_error};
use crate::label::KeyLabel;
use crate::wrapped::{RSA_MODULUS_LEN, RsaParts, rsa_body};
use crate::wrapping::keys::{Keys, TokenKey};
use crate::wrapping::mechanism::WrapMechanism;

/// The start of every signed message.
const TAG_CONTEXT: &[u8] = b"conclave/hsm-rsa-tag/v1";
const TAG_SCHEME: Scheme = Scheme { padding: Padding::Pkcs1v15, hash: Hash::Sha256 };

/// The DER of a `SubjectPublicKeyInfo` for RSA-2048 with the exponent 65537, before the modulus.
const SPKI_START: &[u8] = b"\x30\x82\x01\x22\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00\x03\x82\x01\x0f\x00\x30\x82\x01\x0a\x02\x82\x01\x01\x00";
/// The same DER after the modulus.
const SPKI_END: &[u8] = b"\x02\x03\x01\x00\x01";

/// The RSA operations of a session.
pub(crate) struct RsaOaep<'a> {
    pub(crate) keys: Keys<'a>,
}

impl RsaOaep<'_> {
    pub(crate) fn wrap(
        &self,
        label: &KeyLabel,
        aad: &[u8],
        plaintext: &[u8],
    ) -> Result<Vec<u8>, HsmError> {
        let key = self.keys.find_or_generate(WrapMechanism::RsaOaep, label)?;
        let (encrypting, verifying) = self.read_public_key(label, &key)?;
        let unusable = |function, reason| Err(HsmError::Unusable { function, reason });
        let mut oaep = Oaep::Sha256;
        loop {
            let ciphertext = encrypting.encrypt(oaep, plaintext);
            let ciphertext =
                ciphertext.map_err(|_| HsmError::TooLong { bytes: plaintext.len() })?;
            let body = rsa_body(oaep, &key.id, &ciphertext);
            let message = tag_message(&body, aad);
            let signature = self.sign(&key, &message)?;
            // The ciphertext leaves the node only if the token has the matching private key.
            if verifying.verify(TAG_SCHEME, SigningInput::Message(&message), &signature).is_err() {
                return unusable("C_Sign", "the signature does not match the public key");
            }
            match self.decrypt(&key, oaep, &ciphertext) {
                Ok(decrypted) if decrypted.ct_eq(plaintext) => {
                    return Ok([&body[..], &sha256(&[&signature])[..]].concat());
                }
                Ok(_) => {
                    return unusable("C_Decrypt", "the decrypted data differs from the plaintext");
                }
                // A token does not list its hashes for OAEP, and some have only SHA-1. OAEP does not
                // rely on the collision resistance of the hash.
                Err(error) if oaep == Oaep::Sha256 && refuses_hash(&error) => oaep = Oaep::Sha1,
                Err(error) => return Err(classify_error(&error)),
            }
        }
    }

    pub(crate) fn unwrap(
        &self,
        label: &KeyLabel,
        aad: &[u8],
        parts: &RsaParts<'_>,
    ) -> Result<Secret, HsmError> {
        let key = self.keys.find_by_id(WrapMechanism::RsaOaep, label, parts.key_id)?;
        // For a forged ciphertext, the signature and its hash are secrets.
        let signature = Secret::from_vec(self.sign(&key, &tag_message(parts.body, aad))?);
        if !Secret::copy_from(&sha256_secret(&signature)).ct_eq(parts.tag) {
            return Err(HsmError::NotAuthentic { label: label.clone() });
        }
        self.decrypt(&key, parts.oaep, parts.ciphertext).map_err(|error| classify_error(&error))
    }

    fn read_public_key(
        &self,
        label: &KeyLabel,
        key: &TokenKey,
    ) -> Result<(EncryptingKey, VerifyingKey), HsmError> {
        let Keys { session, clock } = self.keys;
        let attributes =
            clock.call(|| session.get_attributes(key.handle, &[AttributeType::Modulus]))?;
        let parse = || {
            let [Attribute::Modulus(modulus)] = attributes.as_slice() else { return None };
            let modulus = modulus.strip_prefix(&[0]).unwrap_or(modulus);
            let spki = (modulus.len() == RSA_MODULUS_LEN)
                .then(|| [SPKI_START, modulus, SPKI_END].concat())?;
            EncryptingKey::from_spki(&spki).ok().zip(VerifyingKey::from_spki(&spki).ok())
        };
        let cause = "the token reports no modulus of 2048 bits";
        parse().ok_or_else(|| HsmError::KeyUnsuitable { label: label.clone(), cause })
    }

    fn sign(&self, key: &TokenKey, message: &[u8]) -> Result<Vec<u8>, HsmError> {
        let Keys { session, clock } = self.keys;
        clock.call(|| session.sign(&Mechanism::Sha256RsaPkcs, key.handle, message))
    }

    fn decrypt(&self, key: &TokenKey, oaep: Oaep, ciphertext: &[u8]) -> Result<Secret, Error> {
        let (hash, mgf) = match oaep {
            Oaep::Sha1 => (MechanismType::SHA1, PkcsMgfType::MGF1_SHA1),
            Oaep::Sha256 => (MechanismType::SHA256, PkcsMgfType::MGF1_SHA256),
        };
        let mechanism =
            Mechanism::RsaPkcsOaep(PkcsOaepParams::new(hash, mgf, PkcsOaepSource::empty()));
        let Keys { session, clock } = self.keys;
        clock.time(|| session.decrypt(&mechanism, key.handle, ciphertext)).map(Secret::from_vec)
    }
}

/// The message that the token signs. `body` has a fixed length, so the parts are unambiguous. The
/// message is short, because small tokens limit the input of a signature.
fn tag_message(body: &[u8], aad: &[u8]) -> Vec<u8> {
    [TAG_CONTEXT, &sha256(&[body, aad])[..]].concat()
}

/// Whether the token refuses the parameters of OAEP.
fn refuses_hash(error: &Error) -> bool {
    matches!(
        error,
        Error::Pkcs11(
            RvError::ArgumentsBad | RvError::MechanismInvalid | RvError::MechanismParamInvalid,
            Function::DecryptInit | Function::Decrypt
        )
    )
}
