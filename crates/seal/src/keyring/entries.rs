//! Encrypts and decrypts audit entries. The store and the disk see only commitments and
//! ciphertexts.
//!
//! An entry's *commitment* is SHA-256(salt ‖ entry), and goes into the audit log's hash chain. The
//! *opening* is the salt with the entry, and is encrypted under a numbered *entry key*.
//!
//! A [packed] entry stores no salt. The salt is a MAC of the ciphertext's nonce, so only a holder of
//! the entry key can compute the salt, as only such a holder can read a stored salt.

#![expect(clippy::disallowed_methods, reason = "decodes decrypted audit entries")]

use conclave_audit::{commitment, decode_entry, encode_entry, packed};
use conclave_crypto::entropy::Entropy;
use conclave_crypto::secret::Key;
use conclave_crypto::{aead, hmac_sha256};
use conclave_proto::audit::{EncryptedEntry, Entry, Opening};
use prost::Message;

use super::Keyring;
use crate::labels;

const SALT_LEN: usize = 32;

/// A decrypted audit entry that matches its commitment.
#[derive(Debug, Clone, PartialEq)]
pub struct DecryptedEntry {
    /// The salt of the commitment.
    pub salt: [u8; SALT_LEN],
    /// The canonical encoding that the commitment covers.
    pub encoded: Vec<u8>,
    /// The decoded form of `encoded`.
    pub entry: Entry,
}

impl Keyring {
    /// Encrypts an audit entry under the newest entry key, in the form that every version reads.
    pub fn encrypt_entry(&self, entry: &Entry, entropy: &mut dyn Entropy) -> EncryptedEntry {
        let (number, key) = self.newest_audit_key();
        let mut salt = [0; SALT_LEN];
        entropy.fill(&mut salt);
        let entry = encode_entry(entry);
        let commitment = commitment(&salt, &entry).to_vec();
        let opening = Opening { salt: salt.to_vec(), entry }.encode_to_vec();
        let ciphertext =
            aead::encrypt(key, entropy, &labels::audit_aad(self.domain, number), &opening);
        EncryptedEntry { key: number, commitment, ciphertext }
    }

    /// Like [`Keyring::encrypt_entry`], in the packed form if possible. The domain must have the
    /// feature level [`conclave_proto::Feature::PackedEntries`], and all its nodes must know
    /// `dictionary`.
    pub fn encrypt_packed_entry(
        &self,
        entry: &Entry,
        dictionary: packed::Dictionary,
        entropy: &mut dyn Entropy,
    ) -> EncryptedEntry {
        let encoded = encode_entry(entry);
        let Some(packed) = packed::pack_with(&encoded, dictionary) else {
            return self.encrypt_entry(entry, entropy);
        };
        let (number, key) = self.newest_audit_key();
        let ciphertext =
            aead::encrypt(key, entropy, &labels::audit_aad(self.domain, number), &packed);
        let salt = self.salt_hmac.mac(&salt_message(&ciphertext));
        let commitment = commitment(&salt, &encoded).to_vec();
        EncryptedEntry { key: number, commitment, ciphertext }
    }

    /// Decrypts an audit entry under any entry key, and verifies the commitment.
    ///
    /// # Errors
    /// [`EntryError`].
    pub fn decrypt_entry(&self, encrypted: &EncryptedEntry) -> Result<DecryptedEntry, EntryError> {
        let number = encrypted.key;
        let key = self.secrets.audit.get(&number).ok_or(EntryError::UnknownKey { key: number })?;
        let plaintext =
            aead::decrypt(key, &labels::audit_aad(self.domain, number), &encrypted.ciphertext)
                .map_err(|_| EntryError::NotAuthentic { key: number })?;
        let (salt, encoded) = if packed::is_packed(plaintext.expose()) {
            let encoded = packed::unpack(plaintext.expose()).ok_or(EntryError::Encoding)?;
            (hmac_sha256(key, &salt_message(&encrypted.ciphertext)), encoded)
        } else {
            let opening = Opening::decode(plaintext.expose()).map_err(|_| EntryError::Encoding)?;
            (opening.salt.as_slice().try_into().map_err(|_| EntryError::Encoding)?, opening.entry)
        };
        if commitment(&salt, &encoded)[..] != encrypted.commitment[..] {
            return Err(EntryError::Commitment);
        }
        let entry = decode_entry(&encoded).map_err(|_| EntryError::Encoding)?;
        Ok(DecryptedEntry { salt, encoded, entry })
    }

    /// The number of the entry key that encrypts new entries.
    pub fn newest_audit_key_number(&self) -> u64 {
        self.newest_audit_key().0.into()
    }

    fn newest_audit_key(&self) -> (u32, &Key) {
        let newest = self.secrets.audit.last_key_value();
        newest.map(|(number, key)| (*number, key)).expect("a keyring has at least one entry key")
    }
}

/// The HMAC input for the salt of a packed entry, from the random nonce of an authentic AEAD message.
fn salt_message(ciphertext: &[u8]) -> [&[u8]; 2] {
    labels::audit_salt_message(&ciphertext[..aead::NONCE_LEN])
}

/// An audit entry cannot be decrypted or verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum EntryError {
    #[error("the audit entry is encrypted under entry key {key}, which this node does not have")]
    UnknownKey { key: u32 },
    #[error(
        "the audit entry failed authentication under entry key {key}: the entry was altered, or belongs to another domain"
    )]
    NotAuthentic { key: u32 },
    #[error("this version cannot decode the decrypted audit entry")]
    Encoding,
    #[error("the audit entry does not match its commitment in the hash chain")]
    Commitment,
}
