//! The keys of a message, and AES-256-GCM for its header and its frames.

#![expect(clippy::disallowed_methods, reason = "derives a message's keys from its data key")]

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA512, Salt};
use conclave_crypto::Key;

pub(crate) const NONCE_LEN: usize = 12;
pub(crate) const TAG_LEN: usize = 16;
/// Takes the place of the sequence number at the start of the final frame.
pub(crate) const FINAL_MARKER: u32 = u32::MAX;
/// The header is authenticated under the nonce of this sequence number. Frames count from 1.
pub(crate) const HEADER_SEQUENCE: u32 = 0;

/// The cipher of one message. HKDF-SHA-512 derives its key from the data key and the message id,
/// so sequence numbers are safe as nonces.
pub(crate) struct MessageCipher {
    key: LessSafeKey,
    message_id: [u8; 32],
    /// Binds the message to a single data key, which AES-GCM alone does not.
    pub(crate) commitment: [u8; 32],
}

impl MessageCipher {
    pub(crate) fn derive(data_key: &Key, suite: [u8; 2], message_id: [u8; 32]) -> Self {
        const SHORT: &str = "HKDF can expand to 32 bytes";
        let secret = Salt::new(HKDF_SHA512, &message_id).extract(data_key.expose());
        let key =
            UnboundKey::from(secret.expand(&[&suite, b"DERIVEKEY"], &AES_256_GCM).expect(SHORT));
        let mut commitment = [0; 32];
        let expanded = secret.expand(&[b"COMMITKEY"], &AES_256_GCM);
        expanded.and_then(|expanded| expanded.fill(&mut commitment)).expect(SHORT);
        Self { key: LessSafeKey::new(key), message_id, commitment }
    }

    /// The associated data of a frame with `len` bytes of plaintext.
    pub(crate) fn frame_aad(&self, sequence: u32, is_final: bool, len: usize) -> Vec<u8> {
        let label: &[u8] = if is_final {
            b"AWSKMSEncryptionClient Final Frame"
        } else {
            b"AWSKMSEncryptionClient Frame"
        };
        [&self.message_id, label, &sequence.to_be_bytes(), &(len as u64).to_be_bytes()].concat()
    }

    /// Returns the ciphertext with the tag.
    pub(crate) fn encrypt(&self, sequence: u32, aad: &[u8], mut data: Vec<u8>) -> Vec<u8> {
        let nonce = Nonce::assume_unique_for_key(nonce(sequence));
        let sealed = self.key.seal_in_place_append_tag(nonce, Aad::from(aad), &mut data);
        sealed.expect("a frame is far below the limit of AES-GCM");
        data
    }

    /// Returns the plaintext, or `None` if the tag is wrong.
    pub(crate) fn decrypt(&self, sequence: u32, aad: &[u8], mut data: Vec<u8>) -> Option<Vec<u8>> {
        let nonce = Nonce::assume_unique_for_key(nonce(sequence));
        let len = self.key.open_in_place(nonce, Aad::from(aad), &mut data).ok()?.len();
        data.truncate(len);
        Some(data)
    }
}

pub(crate) fn nonce(sequence: u32) -> [u8; NONCE_LEN] {
    let mut nonce = [0; NONCE_LEN];
    nonce[NONCE_LEN - 4..].copy_from_slice(&sequence.to_be_bytes());
    nonce
}
