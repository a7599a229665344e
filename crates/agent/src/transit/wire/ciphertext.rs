//! The three kinds of bytes after `vault:vN:`, under a symmetric key.
//!
//! ```text
//! direct     a ciphertext of Encrypt, which begins with C0 4E 56 01, or 02 for a key of a store
//! enveloped  C0 4E 54 01 ‖ a data key as such a ciphertext, 96 or 120 ‖ nonce, 24 ‖ ciphertext ‖ tag, 16
//! imported   Vault's own: nonce, 12 ‖ ciphertext ‖ tag, 16
//! ```
//! The header of Encrypt repeats the version N. So Vault's random bytes pass for one of the other
//! kinds with a probability of about 2^-64.

#![expect(clippy::disallowed_methods, reason = "returns a decrypted Transit message")]

use conclave_crypto::{Entropy, Key, aead};
use conclave_kms::ciphertext::{Envelope, SALT_LEN};

use super::reply::{Result, invalid};
use super::versioned::Versioned;
use crate::cluster::CallError;

const MAGIC_AND_FORMAT: &[u8] = &[0xC0, 0x4E, 0x54, 0x01];
/// The length of an encrypted data key under an ordinary key.
const DATA_KEY_LEN: usize = 96;
/// The associated data of a message. Leaves out the encrypted data key, which `rewrap` replaces.
const LABEL: &[u8] = b"conclave/transit/envelope/v1";

/// A parsed ciphertext. Not authenticated yet.
pub(crate) enum Ciphertext<'a> {
    Direct(&'a [u8]),
    Enveloped { data_key: &'a [u8], message: &'a [u8] },
    Imported,
}

impl<'a> Ciphertext<'a> {
    pub(crate) fn parse(text: &'a Versioned) -> Self {
        let has_version = |blob: &[u8]| {
            Envelope::parse(blob).is_some_and(|parsed| parsed.header.version == text.version)
        };
        match text.bytes.strip_prefix(MAGIC_AND_FORMAT).and_then(split_data_key) {
            Some((data_key, message)) if has_version(data_key) => {
                Self::Enveloped { data_key, message }
            }
            _ if has_version(&text.bytes) => Self::Direct(&text.bytes),
            _ => Self::Imported,
        }
    }

    /// Labels a ciphertext from the cluster with the version in its header.
    pub(crate) fn encode_direct(bytes: Vec<u8>) -> Result<Versioned> {
        let version = Envelope::parse(&bytes).ok_or_else(CallError::malformed)?.header.version;
        Ok(Versioned { version, bytes })
    }

    pub(crate) fn encode_enveloped(data_key: &[u8], message: &[u8]) -> Result<Versioned> {
        let is_whole = matches!(split_data_key(data_key), Some((_, [])));
        let parsed = Envelope::parse(data_key).filter(|_| is_whole);
        let version = parsed.ok_or_else(CallError::malformed)?.header.version;
        Ok(Versioned { version, bytes: [MAGIC_AND_FORMAT, data_key, message].concat() })
    }
}

pub(crate) fn encrypt_message(
    data_key: &[u8],
    plaintext: &[u8],
    entropy: &mut dyn Entropy,
) -> Result<Vec<u8>> {
    let key = Key::from_slice(data_key).map_err(|_| CallError::malformed())?;
    Ok(aead::encrypt(&key, entropy, LABEL, plaintext))
}

pub(crate) fn decrypt_message(data_key: &[u8], message: &[u8]) -> Result<Vec<u8>> {
    let key = Key::from_slice(data_key).map_err(|_| CallError::malformed())?;
    let damaged = |_| invalid("cipher: message authentication failed; the ciphertext is damaged");
    Ok(aead::decrypt(&key, LABEL, message).map_err(damaged)?.expose().to_vec())
}

/// Splits off the encrypted data key, whose length follows from its format.
fn split_data_key(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    match bytes {
        [_, _, _, 1, ..] => bytes.split_at_checked(DATA_KEY_LEN),
        [_, _, _, 2, ..] => bytes.split_at_checked(DATA_KEY_LEN + SALT_LEN),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The message comes from OpenSSL's AES, with the data key `01` × 32.
    #[test]
    fn an_envelope_keeps_its_golden_bytes() {
        let data_key = ["c04e5601", &"44".repeat(16), "00000003", &"55".repeat(72)].concat();
        let message = "02".repeat(24) + "3fa77867cf8af1ac8e4cd9efb2c0a456cec2631dc109";
        let bytes = hex::decode(format!("c04e5401{data_key}{message}")).unwrap();
        let golden = Versioned { version: 3, bytes };
        let Ciphertext::Enveloped { data_key, message } = Ciphertext::parse(&golden) else {
            panic!("no envelope")
        };
        assert_eq!(decrypt_message(&[1; 32], message).unwrap(), b"golden");
        assert_eq!(
            Ciphertext::encode_enveloped(data_key, message).unwrap().to_text(),
            golden.to_text()
        );

        let direct = Ciphertext::encode_direct(data_key.to_vec()).unwrap();
        assert!(direct.to_text().starts_with("vault:v3:wE5WAURE"));
        assert!(matches!(Ciphertext::parse(&direct), Ciphertext::Direct(blob) if blob == data_key));
        // A nonce of Vault may begin with the magic.
        assert!(matches!(
            Ciphertext::parse(&Versioned { version: 2, ..direct }),
            Ciphertext::Imported
        ));
    }

    #[test]
    fn the_data_key_of_a_key_store_is_longer_by_its_salt() {
        let id = "44444444444454448444444444444444";
        let data_key =
            hex::decode(["c04e5602", id, "00000003", &"55".repeat(96)].concat()).unwrap();
        let text = Ciphertext::encode_enveloped(&data_key, b"message").unwrap();
        assert_eq!(text.version, 3);
        let Ciphertext::Enveloped { data_key: found, message } = Ciphertext::parse(&text) else {
            panic!("no envelope")
        };
        assert_eq!((found, message), (&data_key[..], &b"message"[..]));
        assert!(Ciphertext::encode_enveloped(&data_key[..DATA_KEY_LEN], b"message").is_err());
    }
}
