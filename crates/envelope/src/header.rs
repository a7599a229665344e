//! The header of a message. Integers are big-endian, and a *field* is a 16-bit length with bytes.
//!
//! ```text
//! version 02 ‖ suite, 2 ‖ message id, 32 ‖ context as a field ‖ data keys ‖ framed 02
//!            ‖ frame length, u32 ‖ key commitment, 32
//! context:   empty, or pair count, u16 ‖ per pair, sorted by name: name field ‖ value field
//! data keys: count, u16 ‖ per key: provider field ‖ key ARN field ‖ ciphertext field
//! ```

use std::collections::BTreeMap;
use std::io::Read;

use crate::error::EnvelopeError;
use crate::source::Source;

/// An encryption context: public pairs that the message and its data key are bound to.
pub type Context = BTreeMap<String, String>;

/// The SDK reserves the names in a context that begin with this prefix.
pub const RESERVED_PREFIX: &str = "aws-crypto-";

const VERSION: u8 = 2;
/// In version 1, this byte stands between the version and the suite.
const VERSION_1_TYPE: u8 = 0x80;
pub(crate) const UNSIGNED_SUITE: [u8; 2] = [0x04, 0x78];
pub(crate) const SIGNED_SUITE: [u8; 2] = [0x05, 0x78];
const FRAMED: u8 = 2;
/// The provider of data keys that a KMS has encrypted.
const KMS_PROVIDER: &[u8] = b"aws-kms";
/// Each data key may cost a call to the KMS, so a forged header must not have thousands.
const DATA_KEYS_MAX: u16 = 32;
/// A frame must fit into memory, because only a complete frame can be authenticated.
const FRAME_BYTES_MAX: u32 = 64 << 20;

/// Whether `start` is the beginning of a message. The first four bytes decide. A message in version
/// 1 of the format counts too, so that its reader learns that the version is unsupported.
pub fn is_message(start: &[u8]) -> bool {
    match *start {
        [1, VERSION_1_TYPE, 0..=3, 0x14 | 0x46 | 0x78, ..] => true,
        [VERSION, a, b, ..] => [UNSIGNED_SUITE, SIGNED_SUITE].contains(&[a, b]),
        _ => false,
    }
}

/// A data key, as the KMS has encrypted it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncryptedDataKey {
    /// The ARN of the KMS key.
    pub key_arn: String,
    /// The input for Decrypt.
    pub ciphertext: Vec<u8>,
}

pub(crate) struct Header {
    pub(crate) suite: [u8; 2],
    pub(crate) message_id: [u8; 32],
    pub(crate) context: Context,
    /// Leaves out the data keys of providers other than a KMS.
    pub(crate) data_keys: Vec<EncryptedDataKey>,
    pub(crate) frame_len: u32,
    pub(crate) commitment: [u8; 32],
}

impl Header {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, EnvelopeError> {
        let mut context = Vec::new();
        if !self.context.is_empty() {
            put_count(&mut context, self.context.len())?;
        }
        for text in self.context.iter().flat_map(|(name, value)| [name, value]) {
            put_field(&mut context, text.as_bytes())?;
        }
        let mut bytes = [&[VERSION][..], &self.suite, &self.message_id].concat();
        put_field(&mut bytes, &context)?;
        put_count(&mut bytes, self.data_keys.len())?;
        for key in &self.data_keys {
            for field in [KMS_PROVIDER, key.key_arn.as_bytes(), &key.ciphertext] {
                put_field(&mut bytes, field)?;
            }
        }
        Ok([&bytes[..], &[FRAMED], &self.frame_len.to_be_bytes(), &self.commitment].concat())
    }

    pub(crate) fn read(source: &mut Source<impl Read>) -> Result<Self, EnvelopeError> {
        let start @ [_, suite @ ..] = source.array::<3>()?;
        if !is_message(&start) {
            return Err(EnvelopeError::Unsupported(match start {
                [1, VERSION_1_TYPE, _] => "a message in format version 1, without key commitment,",
                _ => "a message without key commitment",
            }));
        }
        let message_id = source.array()?;
        let context = parse_context(&source.field()?)?;
        let count = source.u16()?;
        if count > DATA_KEYS_MAX {
            return Err(EnvelopeError::Unsupported("a message with more than 32 data keys"));
        }
        let mut data_keys = Vec::new();
        for _ in 0..count {
            let (provider, key_arn, ciphertext) =
                (source.field()?, source.field()?, source.field()?);
            if provider == KMS_PROVIDER {
                data_keys.push(EncryptedDataKey { key_arn: parse_text(key_arn)?, ciphertext });
            }
        }
        let ([content_type], frame_len) = (source.array()?, source.u32()?);
        if content_type != FRAMED || !(1..=FRAME_BYTES_MAX).contains(&frame_len) {
            return Err(EnvelopeError::Unsupported("a message without frames of at most 64 MiB"));
        }
        Ok(Self { suite, message_id, context, data_keys, frame_len, commitment: source.array()? })
    }
}

fn parse_context(bytes: &[u8]) -> Result<Context, EnvelopeError> {
    let (mut context, mut source) = (Context::new(), Source::new(bytes));
    let count = if bytes.is_empty() { 0 } else { source.u16()? };
    for _ in 0..count {
        if context.insert(parse_text(source.field()?)?, parse_text(source.field()?)?).is_some() {
            return Err(EnvelopeError::Damaged("the encryption context has a name twice"));
        }
    }
    source.expect_end().map(|()| context)
}

fn parse_text(bytes: Vec<u8>) -> Result<String, EnvelopeError> {
    String::from_utf8(bytes)
        .map_err(|_| EnvelopeError::Damaged("a text in the header is not UTF-8"))
}

fn put_count(bytes: &mut Vec<u8>, count: usize) -> Result<(), EnvelopeError> {
    let count = u16::try_from(count).map_err(|_| EnvelopeError::TooLarge("the header"))?;
    bytes.extend(count.to_be_bytes());
    Ok(())
}

fn put_field(bytes: &mut Vec<u8>, field: &[u8]) -> Result<(), EnvelopeError> {
    put_count(bytes, field.len())?;
    bytes.extend_from_slice(field);
    Ok(())
}
