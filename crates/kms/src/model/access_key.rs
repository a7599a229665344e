//! Access keys: the credentials with which AWS clients sign requests (SigV4).
//!
//! A principal's record holds its access keys. Every request guards the caller's record, so a
//! deleted access key stops working on all nodes at once.

#![expect(clippy::disallowed_methods, reason = "encodes new secret access keys as text")]

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;
use conclave_crypto::{Entropy, Key, Secret};
use conclave_store::{Kind, RecordId};

/// The maximum number of access keys per principal. Two keys allow a rotation without a gap.
pub(crate) const ACCESS_KEYS_MAX: usize = 2;
const ID_PREFIX: &str = "CK";
/// 240 bits, or 40 characters, as in AWS IAM.
const SECRET_RANDOM_BYTES: usize = 30;
/// For an external key store, AWS takes an id of at most 30 digits of base 32.
const XKS_ID_DIGITS: usize = 30;
const BASE_32: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
/// The last 42 bits of an id, which those digits leave out. The bits are 0 only in a key for XKS.
const XKS_UNUSED_BITS: u64 = (1 << 42) - 1;

/// The public name of an access key: the id of the principal's record, and 8 random bytes. A node
/// therefore finds the key without an index. The record id is a MAC, and hides the principal's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccessKeyId(pub(crate) [u8; 24]);

impl AccessKeyId {
    /// Parses `CK` and 48 hex digits in upper case, or the 30 digits of a key for XKS.
    pub fn parse(text: &str) -> Option<Self> {
        let mut id = Self([0; 24]);
        if text.len() == XKS_ID_DIGITS {
            for (position, digit) in text.bytes().enumerate() {
                let value = BASE_32.iter().position(|known| *known == digit)? as u16;
                let (byte, shift) = place_of_digit(position);
                let [high, low] = (value << shift).to_be_bytes();
                id.0[byte] |= high;
                id.0[byte + 1] |= low;
            }
            return Some(id);
        }
        let digits = text.strip_prefix(ID_PREFIX)?;
        hex::decode_to_slice(digits, &mut id.0).ok()?;
        (hex::encode_upper(id.0) == digits).then_some(id)
    }

    /// Whether the key is for AWS's external key store, and for nothing else.
    pub fn is_for_xks(self) -> bool {
        u64::from_be_bytes(*self.0.last_chunk().expect("an id has 24 bytes")) & XKS_UNUSED_BITS == 0
    }

    pub(crate) fn principal_record(self) -> RecordId {
        RecordId::new(Kind::Principal, *self.0.first_chunk().expect("an id has 24 bytes"))
    }
}

impl fmt::Display for AccessKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_for_xks() {
            return write!(f, "{ID_PREFIX}{}", hex::encode_upper(self.0));
        }
        for (byte, shift) in (0..XKS_ID_DIGITS).map(place_of_digit) {
            let value = u16::from_be_bytes([self.0[byte], self.0[byte + 1]]) >> shift & 31;
            write!(f, "{}", char::from(BASE_32[usize::from(value)]))?;
        }
        Ok(())
    }
}

/// The first of the two bytes that hold a digit of base 32, and the digit's shift within both.
fn place_of_digit(position: usize) -> (usize, usize) {
    (position * 5 / 8, 11 - position * 5 % 8)
}

#[derive(Debug)]
pub(crate) struct AccessKey {
    pub(crate) id: AccessKeyId,
    /// ASCII text.
    pub(crate) secret: Secret,
    pub(crate) created_ms: u64,
    /// 0: never.
    pub(crate) expires_ms: u64,
    /// The certificate that has made the key. Empty for a key from before feature level 5.
    pub(crate) certificate_serial: String,
}

impl AccessKey {
    pub(crate) fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_ms != 0 && self.expires_ms <= now_ms
    }

    /// A key in the form that AWS demands for an external key store, with 64 digits as the secret.
    pub(crate) fn generate_for_xks(
        principal: RecordId,
        now_ms: u64,
        entropy: &mut dyn Entropy,
    ) -> Self {
        let mut key = Self::generate(principal, now_ms, entropy);
        let tail = key.id.0.last_chunk_mut().expect("an id has 24 bytes");
        *tail = (u64::from_be_bytes(*tail) & !XKS_UNUSED_BITS).to_be_bytes();
        key.secret = Secret::from_vec(hex::encode(Key::generate(entropy).expose()).into_bytes());
        key
    }

    pub(crate) fn generate(principal: RecordId, now_ms: u64, entropy: &mut dyn Entropy) -> Self {
        let mut id = [0; 24];
        id[..16].copy_from_slice(principal.id());
        entropy.fill(&mut id[16..]);
        let random = Secret::generate(SECRET_RANDOM_BYTES, entropy);
        let secret = Secret::from_vec(URL_SAFE.encode(random.expose()).into_bytes());
        Self {
            id: AccessKeyId(id),
            secret,
            created_ms: now_ms,
            expires_ms: 0,
            certificate_serial: String::new(),
        }
    }
}
