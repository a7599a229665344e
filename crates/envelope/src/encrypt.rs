//! Writes a message.
//!
//! ```text
//! message:     header ‖ tag of the header ‖ frames ‖ final frame
//! frame:       sequence, u32 ‖ nonce, 12 ‖ ciphertext ‖ tag, 16
//! final frame: FFFFFFFF ‖ sequence, u32 ‖ nonce, 12 ‖ length, u32 ‖ ciphertext ‖ tag, 16
//! ```

use std::io::{Read, Write};

use conclave_crypto::{Entropy, Key};

use crate::cipher::{FINAL_MARKER, HEADER_SEQUENCE, MessageCipher, nonce};
use crate::error::EnvelopeError;
use crate::header::{Context, EncryptedDataKey, Header, UNSIGNED_SUITE};
use crate::source::Source;

/// The plaintext per frame. The overhead is 0.05 %, and a message holds up to 256 TiB.
const FRAME_LEN: u32 = 64 * 1024;

/// Encrypts all of `plaintext` under `data_key`. The KMS must have bound `encrypted` to `context`.
///
/// # Errors
/// If reading or writing fails, or the context exceeds 64 KiB.
pub fn encrypt(
    data_key: &Key,
    encrypted: EncryptedDataKey,
    context: Context,
    entropy: &mut dyn Entropy,
    plaintext: impl Read,
    mut message: impl Write,
) -> Result<(), EnvelopeError> {
    let mut write =
        |parts: &[&[u8]]| message.write_all(&parts.concat()).map_err(EnvelopeError::Write);
    let (suite, mut message_id) = (UNSIGNED_SUITE, [0; 32]);
    entropy.fill(&mut message_id);
    let cipher = MessageCipher::derive(data_key, suite, message_id);
    let (data_keys, commitment) = (vec![encrypted], cipher.commitment);
    let header = Header { suite, message_id, context, data_keys, frame_len: FRAME_LEN, commitment }
        .encode()?;
    write(&[&header, &cipher.encrypt(HEADER_SEQUENCE, &header, Vec::new())])?;

    let mut source = Source::new(plaintext);
    for sequence in 1..FINAL_MARKER {
        let data = source.up_to(FRAME_LEN as usize)?;
        let len = u32::try_from(data.len()).expect("a frame has at most FRAME_LEN bytes");
        let is_final = len < FRAME_LEN;
        let data =
            cipher.encrypt(sequence, &cipher.frame_aad(sequence, is_final, data.len()), data);
        let (number, nonce) = (sequence.to_be_bytes(), nonce(sequence));
        if is_final {
            return write(&[
                &FINAL_MARKER.to_be_bytes(),
                &number,
                &nonce,
                &len.to_be_bytes(),
                &data,
            ]);
        }
        write(&[&number, &nonce, &data])?;
    }
    Err(EnvelopeError::TooLarge("the input"))
}
