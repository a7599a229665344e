//! The import token, which carries all state from GetParametersForImport to ImportKeyMaterial. Only
//! the caller stores the token. The keyring encrypts the token under the *domain key*, the key that
//! also encrypts the replicated records. The *epoch* is the number of the domain key. A rotation of
//! the domain key expires all tokens.
//!
//! ```text
//! magic C0 4E 49 ‖ format 01 ‖ domain key epoch, u32 ‖ encrypted content
//! content: algorithm, 1 ‖ wrapping key spec, 1 ‖ expiry, ms u64 ‖ private key, PKCS #8
//! ```
//! Integers are big-endian. The keyring's encryption binds the token to a single key.

#![expect(clippy::disallowed_methods, reason = "encodes and uses an import token's private key")]

use conclave_crypto::Secret;
use conclave_crypto::rsa::DecryptingKey;
use conclave_input::time::DAY_MS;
use conclave_seal::Keyring;
use conclave_seal::keyring::ImportTokenError;

use super::wrapping::Wrapping;
use crate::operations::prelude::*;

const MAGIC_AND_FORMAT: [u8; 4] = [0xC0, 0x4E, 0x49, 0x01];
const HEAD_LEN: usize = 10;
/// The lifetime of an import token: 24 hours.
pub(super) const IMPORT_TOKEN_LIFETIME_MS: u64 = DAY_MS;

#[derive(Debug)]
pub(super) struct ImportToken {
    pub(super) wrapping: Wrapping,
    /// In cluster time (the median of the voters' clocks).
    pub(super) expires_ms: u64,
    /// PKCS #8.
    pub(super) private_key: Secret,
}

impl ImportToken {
    /// Encrypts the token, bound to the key `id`.
    pub(super) fn encrypt(&self, id: KeyId, txn: &mut TxnBuilder<'_>) -> Vec<u8> {
        let encrypted = txn.encrypt_import_token(id, &self.encode());
        [&MAGIC_AND_FORMAT[..], &encrypted].concat()
    }

    /// Decrypts a token of the key `id`, and refuses an expired token.
    pub(super) fn decrypt(
        bytes: &[u8],
        id: KeyId,
        keyring: &Keyring,
        now_ms: u64,
    ) -> Result<Self, Refusal> {
        let encrypted = bytes.strip_prefix(&MAGIC_AND_FORMAT).ok_or(Refusal::InvalidImportToken)?;
        let plaintext =
            keyring.decrypt_import_token(id.bytes(), encrypted).map_err(|error| match error {
                ImportTokenError::NotAuthentic => Refusal::InvalidImportToken,
                ImportTokenError::Replaced { .. } => Refusal::ExpiredImportToken,
            })?;
        let token = Self::decode(&plaintext).ok_or(Refusal::InvalidImportToken)?;
        if token.expires_ms <= now_ms { Err(Refusal::ExpiredImportToken) } else { Ok(token) }
    }

    /// Unwraps key material with the token's private key. A refusal does not reveal why unwrapping
    /// failed.
    pub(super) fn unwrap(&self, wrapped: &[u8]) -> Result<Secret, Refusal> {
        let key = DecryptingKey::from_pkcs8(self.wrapping.size, self.private_key.expose());
        let key = key.map_err(|_| Refusal::InvalidImportToken)?;
        self.wrapping.unwrap(&key, wrapped).ok_or(Refusal::InvalidCiphertext)
    }

    fn encode(&self) -> Secret {
        let mut content = Secret::zeroed(HEAD_LEN + self.private_key.len());
        let (head, private_key) = content.expose_mut().split_at_mut(HEAD_LEN);
        head[..2].copy_from_slice(&self.wrapping.encode());
        head[2..].copy_from_slice(&self.expires_ms.to_be_bytes());
        private_key.copy_from_slice(self.private_key.expose());
        content
    }

    fn decode(content: &Secret) -> Option<Self> {
        let (wrapping, rest) = content.expose().split_first_chunk()?;
        let (expires_ms, private_key) = rest.split_first_chunk()?;
        Some(Self {
            wrapping: Wrapping::decode(*wrapping)?,
            expires_ms: u64::from_be_bytes(*expires_ms),
            private_key: Secret::copy_from(private_key),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pins the format for every algorithm and size. Other nodes and later releases read a token
    /// for up to a day.
    #[test]
    fn golden_contents() {
        let algorithms = [
            "RSAES_OAEP_SHA_1",
            "RSAES_OAEP_SHA_256",
            "RSA_AES_KEY_WRAP_SHA_1",
            "RSA_AES_KEY_WRAP_SHA_256",
        ];
        for (algorithm, first) in algorithms.into_iter().zip(1..) {
            for (spec, second) in ["RSA_2048", "RSA_3072", "RSA_4096"].into_iter().zip(1..) {
                let token = ImportToken {
                    wrapping: Wrapping::parse(algorithm, spec).unwrap(),
                    expires_ms: 0x0102_0304_0506_0708,
                    private_key: Secret::copy_from(b"key"),
                };
                let golden = [&[first, second, 1, 2, 3, 4, 5, 6, 7, 8][..], b"key"].concat();
                assert_eq!(token.encode().expose(), golden);
                let read = ImportToken::decode(&Secret::from_vec(golden)).unwrap();
                assert_eq!(read.wrapping.names(), (algorithm, spec));
                assert_eq!(read.expires_ms, token.expires_ms);
                assert!(read.private_key.ct_eq(b"key"));
            }
        }
        for bad in [&[0, 1][..], &[5, 1], &[1, 0], &[1, 4], &[]] {
            let bytes = [bad, &[0; 8]].concat();
            assert!(ImportToken::decode(&Secret::from_vec(bytes)).is_none(), "{bad:?}");
        }
    }
}
