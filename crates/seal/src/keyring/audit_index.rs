//! The keys of the audit log's search index, and the encryption of the index's parts.

use conclave_crypto::aead;
use conclave_crypto::entropy::Entropy;
use conclave_crypto::secret::{Key, Secret};
use conclave_proto::audit::EncryptedEntry;

use super::Keyring;
use crate::labels;

impl Keyring {
    /// The key that hashes the terms of the index. The key never changes.
    pub fn audit_term_key(&self) -> Key {
        labels::audit_term_key(&self.secrets.index, self.domain)
    }

    /// Decrypts an audit entry to its opening or its packed form, without the checks of
    /// [`Keyring::decrypt_entry`]. `None` if the entry does not decrypt.
    pub fn decrypt_opening(&self, encrypted: &EncryptedEntry) -> Option<Secret> {
        let key = self.secrets.audit.get(&encrypted.key)?;
        let aad = labels::audit_aad(self.domain, encrypted.key);
        aead::decrypt(key, &aad, &encrypted.ciphertext).ok()
    }

    /// Encrypts a part of the index under the entry key `number`, bound to `context`.
    pub fn encrypt_index_part(
        &self,
        number: u32,
        context: &[u8],
        part: &[u8],
        entropy: &mut dyn Entropy,
    ) -> Vec<u8> {
        let aad = labels::audit_index_aad(self.domain, context);
        aead::encrypt(self.audit_key_or_newest(number), entropy, &aad, part)
    }

    /// Decrypts the output of [`Keyring::encrypt_index_part`]. `None` if the part is not authentic.
    pub fn decrypt_index_part(&self, number: u32, context: &[u8], part: &[u8]) -> Option<Secret> {
        let aad = labels::audit_index_aad(self.domain, context);
        aead::decrypt(self.audit_key_or_newest(number), &aad, part).ok()
    }

    /// An entry that names an unknown key must not stop the index.
    fn audit_key_or_newest(&self, number: u32) -> &Key {
        let newest = || self.secrets.audit.values().next_back();
        self.secrets.audit.get(&number).or_else(newest).expect("a keyring has an entry key")
    }
}
