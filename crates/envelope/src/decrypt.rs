//! Reads a message. `encrypt.rs` shows the layout; a signed message ends with a signature field.

use std::io::{Read, Write};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{self, SHA384};
use aws_lc_rs::signature::{ECDSA_P384_SHA384_ASN1, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_crypto::Key;

use crate::cipher::{FINAL_MARKER, HEADER_SEQUENCE, MessageCipher, TAG_LEN, nonce};
use crate::error::EnvelopeError::{self, Damaged};
use crate::header::{Context, EncryptedDataKey, Header, SIGNED_SUITE};
use crate::source::Source;

/// The name of the signature's public key in the context.
const PUBLIC_KEY: &str = "aws-crypto-public-key";

/// A message whose header is read, but not authenticated yet.
pub struct Decryptor<R> {
    source: Source<R>,
    header: Header,
    header_bytes: Vec<u8>,
}

impl<R: Read> Decryptor<R> {
    /// Reads the header of `message`.
    ///
    /// # Errors
    /// If the header is malformed or unsupported.
    pub fn new(message: R) -> Result<Self, EnvelopeError> {
        let mut source = Source::new(message);
        source.copy = Some(Vec::new());
        let header = Header::read(&mut source)?;
        let header_bytes = source.copy.take().unwrap_or_default();
        // The data key is bound to the context. So the holder of a data key can neither strip the
        // signature nor sign with another key.
        if (header.suite == SIGNED_SUITE) != header.context.contains_key(PUBLIC_KEY) {
            return Err(Damaged("the algorithm suite does not match the encryption context"));
        }
        if header.suite == SIGNED_SUITE {
            source.hash.insert(digest::Context::new(&SHA384)).update(&header_bytes);
        }
        Ok(Self { source, header, header_bytes })
    }

    /// The encryption context of the data keys.
    pub fn context(&self) -> &Context {
        &self.header.context
    }

    /// The copies of the data key, one for each KMS key.
    pub fn data_keys(&self) -> &[EncryptedDataKey] {
        &self.header.data_keys
    }

    /// Writes the plaintext, frame by frame. Each frame is authenticated before it is written, and
    /// the final frame waits for the signature and the end of the input.
    ///
    /// # Errors
    /// If the message is damaged, or belongs to another data key. A part of the plaintext may have
    /// been written.
    pub fn decrypt(
        mut self,
        data_key: &Key,
        mut plaintext: impl Write,
    ) -> Result<(), EnvelopeError> {
        let cipher = MessageCipher::derive(data_key, self.header.suite, self.header.message_id);
        verify_slices_are_equal(&cipher.commitment, &self.header.commitment)
            .map_err(|_| Damaged("the data key does not match the key commitment"))?;
        let tag = self.source.bytes(TAG_LEN)?;
        cipher
            .decrypt(HEADER_SEQUENCE, &self.header_bytes, tag)
            .ok_or(Damaged("the header was changed"))?;
        for sequence in 1..=FINAL_MARKER {
            let (data, is_final) = self.read_frame(&cipher, sequence)?;
            if is_final {
                self.verify_signature()?;
                self.source.expect_end()?;
            }
            plaintext.write_all(&data).map_err(EnvelopeError::Write)?;
            if is_final {
                return Ok(());
            }
        }
        Err(EnvelopeError::Truncated)
    }

    /// Returns the plaintext of a frame, and whether the frame is the final frame.
    fn read_frame(
        &mut self,
        cipher: &MessageCipher,
        sequence: u32,
    ) -> Result<(Vec<u8>, bool), EnvelopeError> {
        let first = self.source.u32()?;
        let is_final = first == FINAL_MARKER;
        let number = if is_final { self.source.u32()? } else { first };
        if number != sequence || self.source.array()? != nonce(sequence) {
            return Err(Damaged("a frame is missing or out of order"));
        }
        let len = if is_final { self.source.u32()? } else { self.header.frame_len };
        if len > self.header.frame_len {
            return Err(Damaged("the final frame is too long"));
        }
        let (aad, data) = (
            cipher.frame_aad(sequence, is_final, len as usize),
            self.source.bytes(len as usize + TAG_LEN)?,
        );
        Ok((cipher.decrypt(sequence, &aad, data).ok_or(Damaged("a frame was changed"))?, is_final))
    }

    fn verify_signature(&mut self) -> Result<(), EnvelopeError> {
        let Some(hash) = self.source.hash.take() else { return Ok(()) };
        let signature = self.source.field()?;
        let point = STANDARD.decode(&self.header.context[PUBLIC_KEY]).unwrap_or_default();
        let key = UnparsedPublicKey::new(&ECDSA_P384_SHA384_ASN1, point);
        key.verify_digest(&hash.finish(), &signature).map_err(|_| Damaged("the signature is wrong"))
    }
}
