//! The key that a ciphertext names, for `conclave re-encrypt`.

use conclave_kms::KeyId;
use conclave_kms::ciphertext::Envelope;

/// The id of a ciphertext's key, as the destination of a ReEncrypt. A bare id means the caller's
/// account, so the cluster refuses a key that another account only shares.
pub(super) fn own_key_of(ciphertext: &[u8]) -> Result<String, &'static str> {
    match Envelope::parse(ciphertext) {
        Some(envelope) => Ok(envelope.header.key.to_string()),
        None => {
            Err("the input names no key; it is not a ciphertext of a symmetric key of Conclave")
        }
    }
}

/// Notices that ciphertexts are under several keys.
#[derive(Default)]
pub(super) struct SourceKeys {
    first: Option<KeyId>,
    /// Two of the keys, once there are several.
    pair: Option<[KeyId; 2]>,
}

impl SourceKeys {
    /// Returns whether this is the first ciphertext under a second key.
    pub(super) fn add(&mut self, ciphertext: &[u8]) -> bool {
        let Some(envelope) = Envelope::parse(ciphertext) else { return false };
        let key = envelope.header.key;
        let first = *self.first.get_or_insert(key);
        let is_second = key != first && self.pair.is_none();
        if is_second {
            self.pair = Some([first, key]);
        }
        is_second
    }

    /// The warning for a move to `destination`. `None` while there is only one key.
    pub(super) fn warning(&self, destination: &str) -> Option<String> {
        let [first, second] = self.pair?;
        Some(format!(
            "the lines are under several keys, such as {first} and {second}, and all move to {destination}; to keep each line's key, leave out --to"
        ))
    }
}
