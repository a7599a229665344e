//! Encrypts and decrypts audit entries. The store and the disk see only commitments and
//! ciphertexts.
//!
//! An entry's *commitment* is SHA-256(salt ‖ entry), and goes into the audit log's hash chain. The
//! *opening* is the salt with the entry, and is encrypted under a numbered *audit key*.

use conclave_crypto::aead;
use conclave_crypto::entropy::Entropy;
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
    /// Encrypts an audit entry under the newest audit key.
    pub fn encrypt_entry(&self, entry: &Entry, entropy: &mut dyn Entropy) -> EncryptedEntry {
        let (&number, key) =
            self.secrets.audit.last_key_value().expect("a keyring has at least one audit key");
        let (commitment, opening) = commit(entry, entropy);
        let ciphertext =
            aead::encrypt(key, entropy, &labels::audit_aad(self.domain, number), &opening);
        EncryptedEntry { key: number, commitment, ciphertext }
    }

    /// Decrypts an audit entry under any audit key, and verifies the commitment.
    ///
    /// # Errors
    /// [`EntryError`].
    pub fn decrypt_entry(&self, encrypted: &EncryptedEntry) -> Result<DecryptedEntry, EntryError> {
        let number = encrypted.key;
        let key = self.secrets.audit.get(&number).ok_or(EntryError::UnknownKey { key: number })?;
        let opening =
            aead::decrypt(key, &labels::audit_aad(self.domain, number), &encrypted.ciphertext)
                .map_err(|_| EntryError::NotAuthentic { key: number })?;
        let opening = Opening::decode(opening.expose()).map_err(|_| EntryError::Encoding)?;
        let salt = opening.salt.as_slice().try_into().map_err(|_| EntryError::Encoding)?;
        if conclave_audit::commitment(&salt, &opening.entry)[..] != encrypted.commitment[..] {
            return Err(EntryError::Commitment);
        }
        let entry =
            conclave_audit::decode_entry(&opening.entry).map_err(|_| EntryError::Encoding)?;
        Ok(DecryptedEntry { salt, encoded: opening.entry, entry })
    }
}

/// Salts `entry`, and returns the commitment and the encoded opening.
fn commit(entry: &Entry, entropy: &mut dyn Entropy) -> (Vec<u8>, Vec<u8>) {
    let mut salt = [0; SALT_LEN];
    entropy.fill(&mut salt);
    let entry = conclave_audit::encode_entry(entry);
    let commitment = conclave_audit::commitment(&salt, &entry).to_vec();
    (commitment, Opening { salt: salt.to_vec(), entry }.encode_to_vec())
}

/// An audit entry cannot be decrypted or verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum EntryError {
    #[error("the audit entry is encrypted under audit key {key}, which this node does not have")]
    UnknownKey { key: u32 },
    #[error(
        "the audit entry failed authentication under audit key {key}: the entry was altered, or belongs to another domain"
    )]
    NotAuthentic { key: u32 },
    #[error("this version cannot decode the decrypted audit entry")]
    Encoding,
    #[error("the audit entry does not match its commitment in the hash chain")]
    Commitment,
}
