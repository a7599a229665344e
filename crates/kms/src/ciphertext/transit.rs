//! The ciphertexts that the transit engine of Vault or OpenBao has made before a key's move.
//!
//! ```text
//! "vault:v" ‖ version, decimal ‖ ":" ‖ base64(nonce, 12 ‖ ciphertext ‖ tag, 16)
//! ```
//! A derived key is HKDF-SHA256 of the version's key, without a salt, and with the context as info.

#![expect(clippy::disallowed_methods, reason = "decrypts with keys imported from Vault")]

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_crypto::foreign_aead::ForeignCipher;
use conclave_crypto::{Secret, hkdf};
use conclave_proto::record::{TransitCipher, TransitOrigin};

use crate::model::records::{BackingKey, KeyRecord};
use crate::model::refusal::Refusal;
use crate::model::refusal::integration::IntegrationRefusal;
use crate::params::{EncryptionContext, TRANSIT_PREFIX};

/// The pair of an encryption context that holds transit's `context`, in base64.
pub const CONTEXT: &str = "transit:context";
/// The pair that holds transit's `associated_data`, in base64.
pub const ASSOCIATED_DATA: &str = "transit:associated_data";

/// Each cipher with its name in Vault and its stored form.
pub(crate) const CIPHERS: [(&str, TransitCipher, ForeignCipher); 3] = [
    ("aes256-gcm96", TransitCipher::Aes256Gcm, ForeignCipher::Aes256Gcm),
    ("aes128-gcm96", TransitCipher::Aes128Gcm, ForeignCipher::Aes128Gcm),
    ("chacha20-poly1305", TransitCipher::Chacha20Poly1305, ForeignCipher::ChaCha20Poly1305),
];

/// The version and the bytes of a ciphertext. `None` if the text is malformed.
pub fn parse(text: &[u8]) -> Option<(u32, Vec<u8>)> {
    let (version, body) = split_version(text)?;
    Some((version, STANDARD.decode(body).ok()?))
}

/// The version of a ciphertext, and the rest in base64.
pub(crate) fn split_version(text: &[u8]) -> Option<(u32, &str)> {
    let text = str::from_utf8(text.strip_prefix(TRANSIT_PREFIX)?).ok()?;
    let (version, body) = text.trim_ascii_end().split_once(':')?;
    // Vault's first releases have written version 1 as `v0`.
    Some((version.parse::<u32>().ok()?.max(1), body))
}

/// The name in Vault, and the algorithm.
pub(crate) fn cipher_of(origin: &TransitOrigin) -> Option<(&'static str, ForeignCipher)> {
    let row = CIPHERS.iter().find(|(_, stored, _)| *stored == origin.cipher());
    row.map(|(name, _, cipher)| (*name, *cipher))
}

/// Returns the plaintext, and the version that has decrypted.
pub(crate) fn decrypt<'k>(
    key: &'k KeyRecord,
    text: &[u8],
    pairs: &EncryptionContext,
) -> Result<(Secret, &'k BackingKey), Refusal> {
    let (number, message) = parse(text).ok_or(Refusal::InvalidCiphertext)?;
    let Some(origin) = key.transit.filter(|origin| number <= origin.versions) else {
        return Err(refusal("names a version that was not imported into this key"));
    };
    let (context, aad) = split_pairs(&origin, pairs)?;
    let open = || {
        let (version, (_, cipher)) = (key.version(number)?, cipher_of(&origin)?);
        let imported = version.material.as_ref()?.bytes().get(..cipher.key_len())?;
        let derived =
            origin.derived.then(|| hkdf::derive(&hkdf::extract(&[], imported), &[&context]));
        let key = derived.as_ref().map_or(imported, |key| &key.expose()[..cipher.key_len()]);
        Some((cipher.decrypt(key, &aad, &message)?, version))
    };
    open().ok_or(Refusal::InvalidCiphertext)
}

/// The context and the associated data. Policies and auditors rely on the pairs, so a pair that
/// the ciphertext does not authenticate is refused.
fn split_pairs(
    origin: &TransitOrigin,
    pairs: &EncryptionContext,
) -> Result<(Vec<u8>, Vec<u8>), Refusal> {
    let (mut context, mut aad) = (Vec::new(), Vec::new());
    for (name, value) in pairs.pairs() {
        let bytes = STANDARD.decode(value).ok().filter(|bytes| !bytes.is_empty());
        match (name.as_str(), bytes) {
            (CONTEXT, Some(bytes)) => context = bytes,
            (ASSOCIATED_DATA, Some(bytes)) => aad = bytes,
            _ => {
                return Err(refusal(
                    "takes only the pairs transit:context and transit:associated_data, in base64",
                ));
            }
        }
    }
    match (origin.derived, context.is_empty()) {
        (true, true) => Err(refusal("is under a derived key, and needs its context")),
        (false, false) if !origin.ignores_context => Err(refusal(
            "is not bound to a context, because its key is not derived; send no context",
        )),
        _ => Ok((context, aad)),
    }
}

fn refusal(reason: &'static str) -> Refusal {
    IntegrationRefusal::TransitCiphertext(reason).into()
}
