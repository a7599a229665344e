//! The ciphertext format of Encrypt and Decrypt for symmetric keys.
//!
//! The header holds the key's id and version, so Decrypt needs no key parameter. The whole
//! ciphertext and the encryption context are authenticated.
//!
//! ```text
//! magic C0 4E 56 ‖ format 01 ‖ key id, 16 ‖ version, u32 ‖ nonce, 24 ‖ ciphertext ‖ tag, 16
//! associated data: "conclave/kms/ciphertext/v1" ‖ the first 24 bytes ‖ context
//! context: pair count, u32 ‖ per pair, sorted by name: length, u32 ‖ name ‖ length, u32 ‖ value
//! ```
//! A key of a store has the format 02, with a salt of 24 bytes before the nonce, and encrypts under
//! the key of `message_key.rs`. Integers are big-endian. Golden bytes: `tests/it/formats.rs`.

pub mod line;
mod message_key;
pub mod transit;
pub(crate) mod xks;

use conclave_crypto::{Entropy, Key, Secret, aead};

pub use self::message_key::{SALT_LEN, Salt};
use crate::model::key_ref::KeyId;
use crate::params::{CIPHERTEXT_BYTES_MAX, EncryptionContext, PLAINTEXT_BYTES_MAX};

const PLAIN_FORMAT: [u8; 4] = [0xC0, 0x4E, 0x56, 0x01];
const STORE_FORMAT: [u8; 4] = [0xC0, 0x4E, 0x56, 0x02];
const HEADER_LEN: usize = 24;
const LABEL: &[u8] = b"conclave/kms/ciphertext/v1";

const _: () =
    assert!(HEADER_LEN + SALT_LEN + PLAINTEXT_BYTES_MAX + aead::OVERHEAD <= CIPHERTEXT_BYTES_MAX);

/// The key and version named by a ciphertext. Untrusted until decryption succeeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The key used for encryption.
    pub key: KeyId,
    /// Versions count from 1.
    pub version: u32,
}

impl Header {
    fn encode(self, format: [u8; 4]) -> [u8; HEADER_LEN] {
        let mut bytes = [0; HEADER_LEN];
        bytes[..4].copy_from_slice(&format);
        bytes[4..20].copy_from_slice(self.key.bytes());
        bytes[20..].copy_from_slice(&self.version.to_be_bytes());
        bytes
    }
}

/// Encrypts a plaintext. `key` must be the material of the key version named in `header`.
pub fn encrypt(
    header: Header,
    key: &Key,
    context: &EncryptionContext,
    plaintext: &Secret,
    entropy: &mut dyn Entropy,
) -> Vec<u8> {
    let header = header.encode(PLAIN_FORMAT);
    let encrypted =
        aead::encrypt_secret(key, entropy, &associated_data(&header, context), plaintext);
    [header.as_slice(), &encrypted].concat()
}

/// Like [`encrypt`], for a key of a store. `ask` returns the store's answer to a challenge.
///
/// # Errors
/// The error of `ask`.
pub fn encrypt_with_store<E>(
    header: Header,
    material: &Key,
    salt: &Salt,
    context: &EncryptionContext,
    plaintext: &Secret,
    entropy: &mut dyn Entropy,
    ask: impl FnOnce([u8; 32]) -> Result<Key, E>,
) -> Result<Vec<u8>, E> {
    let header = header.encode(STORE_FORMAT);
    let aad = associated_data(&header, context);
    let key = message_key::derive(material, salt, &aad, ask)?;
    Ok([header.as_slice(), salt, &aead::encrypt_secret(&key, entropy, &aad, plaintext)].concat())
}

/// A ciphertext with a parsed header, before decryption.
#[derive(Debug, Clone, Copy)]
pub struct Envelope<'a> {
    /// Not authenticated yet.
    pub header: Header,
    header_bytes: &'a [u8; HEADER_LEN],
    /// Only under a key of a store.
    salt: Option<&'a Salt>,
    encrypted: &'a [u8],
}

impl<'a> Envelope<'a> {
    /// Parses the header. Returns `None` if the bytes are not in Conclave's format.
    pub fn parse(ciphertext: &'a [u8]) -> Option<Self> {
        let (header_bytes, encrypted) = ciphertext.split_first_chunk::<HEADER_LEN>()?;
        let (magic, rest) = header_bytes.split_first_chunk::<4>()?;
        let (key, rest) = rest.split_first_chunk::<16>()?;
        let version = u32::from_be_bytes(*rest.first_chunk::<4>()?);
        let (salt, encrypted) = match *magic {
            PLAIN_FORMAT => (None, encrypted),
            STORE_FORMAT => encrypted.split_first_chunk().map(|(salt, rest)| (Some(salt), rest))?,
            _ => return None,
        };
        let header = Header { key: KeyId::new(*key), version };
        Some(Self { header, header_bytes, salt, encrypted })
    }

    /// Decrypts the ciphertext of an ordinary key. Returns `None` for a wrong key, a wrong context
    /// or any modified byte.
    pub fn decrypt(&self, key: &Key, context: &EncryptionContext) -> Option<Secret> {
        let aad = self.salt.is_none().then(|| associated_data(self.header_bytes, context))?;
        aead::decrypt(key, &aad, self.encrypted).ok()
    }

    /// Like [`Self::decrypt`], for a key of a store. The ordinary format never decrypts here,
    /// because whoever has copied the material can forge it.
    ///
    /// # Errors
    /// The error of `ask`, which returns the store's answer to a challenge.
    pub fn decrypt_with_store<E>(
        &self,
        material: &Key,
        context: &EncryptionContext,
        ask: impl FnOnce([u8; 32]) -> Result<Key, E>,
    ) -> Result<Option<Secret>, E> {
        let Some(salt) = self.salt.filter(|_| self.encrypted.len() >= aead::OVERHEAD) else {
            return Ok(None);
        };
        let aad = associated_data(self.header_bytes, context);
        let key = message_key::derive(material, salt, &aad, ask)?;
        Ok(aead::decrypt(&key, &aad, self.encrypted).ok())
    }
}

fn associated_data(header: &[u8; HEADER_LEN], context: &EncryptionContext) -> Vec<u8> {
    let pairs = context.pairs();
    let mut aad = [LABEL, header, &length(pairs.len())].concat();
    for text in pairs.iter().flat_map(|(name, value)| [name, value]) {
        aad.extend_from_slice(&length(text.len()));
        aad.extend_from_slice(text.as_bytes());
    }
    aad
}

fn length(len: usize) -> [u8; 4] {
    u32::try_from(len).expect("a context is bounded by a few KiB").to_be_bytes()
}
