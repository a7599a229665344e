//! The ciphertext format for AWS's external key store, which keeps the parts in separate fields.
//!
//! ```text
//! metadata: format 01 ‖ version, u32 ‖ the first 12 bytes of the nonce
//! IV: the last 12 bytes of the nonce
//! associated data: "conclave/kms/xks/v1" ‖ key id, 16 ‖ length of AWS's AAD, u32 ‖ AAD ‖ format ‖ version
//! ```
//! XAES-256-GCM is AES-256-GCM with the IV, under a key that derives from the first half of the
//! nonce. The label keeps Decrypt and XKS from opening each other's ciphertexts.
//!
//! A key of a store has the format 02. AWS has no room for a salt, so the nonce serves as one.

use conclave_crypto::{Entropy, Key, Secret, aead};

use super::message_key::{self, Salt};
use crate::model::key_ref::KeyId;

const PLAIN_FORMAT: u8 = 1;
const STORE_FORMAT: u8 = 2;
const LABEL: &[u8] = b"conclave/kms/xks/v1";
const HALF_NONCE_LEN: usize = 12;
const TAG_LEN: usize = 16;

/// The parts of a ciphertext, unchecked until the decryption.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the module describes the fields")]
pub struct XksCiphertext {
    pub metadata: Vec<u8>,
    pub iv: Vec<u8>,
    pub ciphertext: Vec<u8>,
    pub tag: Vec<u8>,
}

impl XksCiphertext {
    pub(crate) fn encrypt(
        (id, version): (KeyId, u32),
        key: &Key,
        aad: &[u8],
        plaintext: &Secret,
        entropy: &mut dyn Entropy,
    ) -> Self {
        let aad = associated_data(id, PLAIN_FORMAT, version, aad);
        Self::split(PLAIN_FORMAT, version, &aead::encrypt_secret(key, entropy, &aad, plaintext))
    }

    /// Like [`Self::encrypt`], for a key of a store. A `nonce` may repeat only with its plaintext.
    pub(crate) fn encrypt_with_store<E>(
        (id, version): (KeyId, u32),
        material: &Key,
        aad: &[u8],
        plaintext: &Secret,
        nonce: &Salt,
        ask: impl FnOnce([u8; 32]) -> Result<Key, E>,
    ) -> Result<Self, E> {
        let aad = associated_data(id, STORE_FORMAT, version, aad);
        let key = message_key::derive(material, nonce, &aad, ask)?;
        let encrypted = aead::encrypt_secret(&key, &mut GivenNonce(nonce), &aad, plaintext);
        Ok(Self::split(STORE_FORMAT, version, &encrypted))
    }

    /// The version of the key. `None` if the metadata is malformed.
    pub(crate) fn version(&self) -> Option<u32> {
        let metadata = self.split_metadata(PLAIN_FORMAT).or(self.split_metadata(STORE_FORMAT));
        metadata.map(|(version, _)| version)
    }

    pub(crate) fn decrypt(&self, id: KeyId, key: &Key, aad: &[u8]) -> Option<Secret> {
        let (version, encrypted) = self.join(PLAIN_FORMAT)?;
        aead::decrypt(key, &associated_data(id, PLAIN_FORMAT, version, aad), &encrypted).ok()
    }

    pub(crate) fn decrypt_with_store<E>(
        &self,
        id: KeyId,
        material: &Key,
        aad: &[u8],
        ask: impl FnOnce([u8; 32]) -> Result<Key, E>,
    ) -> Result<Option<Secret>, E> {
        let Some((version, encrypted)) = self.join(STORE_FORMAT) else { return Ok(None) };
        let nonce = encrypted.first_chunk().expect("`join` has checked both halves");
        let aad = associated_data(id, STORE_FORMAT, version, aad);
        let key = message_key::derive(material, nonce, &aad, ask)?;
        Ok(aead::decrypt(&key, &aad, &encrypted).ok())
    }

    fn split(format: u8, version: u32, encrypted: &[u8]) -> Self {
        let (nonce_start, rest) = encrypted.split_at(HALF_NONCE_LEN);
        let (iv, rest) = rest.split_at(HALF_NONCE_LEN);
        let (ciphertext, tag) = rest.split_at(rest.len() - TAG_LEN);
        let metadata = [&[format][..], &version.to_be_bytes(), nonce_start].concat();
        Self { metadata, iv: iv.to_vec(), ciphertext: ciphertext.to_vec(), tag: tag.to_vec() }
    }

    /// The version and the AEAD message. `None` unless the parts have this format.
    fn join(&self, format: u8) -> Option<(u32, Vec<u8>)> {
        let (version, nonce_start) = self.split_metadata(format)?;
        // Otherwise bytes could move from one field to the next.
        let fits = self.iv.len() == HALF_NONCE_LEN && self.tag.len() == TAG_LEN;
        fits.then(|| (version, [nonce_start, &self.iv, &self.ciphertext, &self.tag].concat()))
    }

    fn split_metadata(&self, format: u8) -> Option<(u32, &[u8])> {
        let (version, nonce_start) = self.metadata.strip_prefix(&[format])?.split_first_chunk()?;
        (nonce_start.len() == HALF_NONCE_LEN).then_some((u32::from_be_bytes(*version), nonce_start))
    }
}

/// Hands the AEAD a nonce that was drawn earlier.
struct GivenNonce<'a>(&'a Salt);

impl Entropy for GivenNonce<'_> {
    fn fill(&mut self, out: &mut [u8]) {
        out.copy_from_slice(self.0);
    }
}

fn associated_data(id: KeyId, format: u8, version: u32, aad: &[u8]) -> Vec<u8> {
    let length = u32::try_from(aad.len()).expect("AAD has a few KiB").to_be_bytes();
    [LABEL, id.bytes(), &length, aad, &[format], &version.to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// AWS keeps these bytes for good. Computed by an independent implementation.
    #[test]
    fn golden_ciphertext() {
        let (key, id) = (Key::from_slice(&[1; 32]).unwrap(), KeyId::new([2; 16]));
        let mut parts = XksCiphertext {
            metadata: [&[1, 0, 0, 0, 7][..], &[4; 12]].concat(),
            iv: vec![5; 12],
            ciphertext: hex::decode("40dd7fed").unwrap(),
            tag: hex::decode("5577b706a21df3f105d265b8ea4a979f").unwrap(),
        };
        assert_eq!(parts.version(), Some(7));
        assert!(parts.decrypt(id, &key, b"aad").unwrap().ct_eq(b"data"));
        assert!(parts.decrypt(KeyId::new([3; 16]), &key, b"aad").is_none());
        parts.iv.extend(parts.ciphertext.split_off(0));
        assert!(parts.decrypt(id, &key, b"aad").is_none(), "bytes have moved between fields");
    }

    #[test]
    fn golden_xks_store_ciphertext() {
        let material = Key::from_slice(&[0x11; 32]).unwrap();
        let id = KeyId::parse("00112233-4455-5677-8899-aabbccddeeff").unwrap();
        let ask = |challenge: [u8; 32]| {
            let secret = Key::from_slice(&[0x22; 32])?;
            Key::from_slice(&conclave_crypto::hmac_sha256(&secret, &[&challenge]))
        };
        let data = Secret::copy_from(b"data");
        let parts =
            XksCiphertext::encrypt_with_store((id, 1), &material, b"aad", &data, &[0x44; 24], ask);
        let mut parts = parts.unwrap();
        let expected = XksCiphertext {
            metadata: [&[2, 0, 0, 0, 1][..], &[0x44; 12]].concat(),
            iv: vec![0x44; 12],
            ciphertext: hex::decode("f8dfecad").unwrap(),
            tag: hex::decode("5980e1ed82be1c1a9af7078bfcf72899").unwrap(),
        };
        assert_eq!(parts, expected);
        let decrypted = parts.decrypt_with_store(id, &material, b"aad", ask).unwrap();
        assert!(decrypted.unwrap().ct_eq(b"data"));
        parts.metadata[0] = PLAIN_FORMAT;
        assert!(parts.decrypt_with_store(id, &material, b"aad", ask).unwrap().is_none());
    }
}
