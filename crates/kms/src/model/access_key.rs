//! Access keys: the credentials with which AWS clients sign requests (SigV4).
//!
//! A principal's record holds its access keys. Every request guards the caller's record, so a
//! deleted access key stops working on all nodes at once.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;
use conclave_crypto::{Entropy, Secret};
use conclave_store::{Kind, RecordId};

/// The maximum number of access keys per principal. Two keys allow a rotation without a gap.
pub(crate) const ACCESS_KEYS_MAX: usize = 2;
const ID_PREFIX: &str = "CK";
/// 240 bits, or 40 characters, as in AWS IAM.
const SECRET_RANDOM_BYTES: usize = 30;

/// The public name of an access key: the id of the principal's record, and 8 random bytes. A node
/// therefore finds the key without an index. The record id is a MAC, and hides the principal's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccessKeyId(pub(crate) [u8; 24]);

impl AccessKeyId {
    /// Parses `CK` and 48 hex digits in upper case.
    pub fn parse(text: &str) -> Option<Self> {
        let mut id = Self([0; 24]);
        hex::decode_to_slice(text.strip_prefix(ID_PREFIX)?, &mut id.0).ok()?;
        (id.to_string() == text).then_some(id)
    }

    pub(crate) fn principal_record(self) -> RecordId {
        RecordId::new(Kind::Principal, *self.0.first_chunk().expect("an id has 24 bytes"))
    }
}

impl fmt::Display for AccessKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{ID_PREFIX}{}", hex::encode_upper(self.0))
    }
}

#[derive(Debug)]
pub(crate) struct AccessKey {
    pub(crate) id: AccessKeyId,
    /// ASCII text.
    pub(crate) secret: Secret,
    pub(crate) created_ms: u64,
    /// The certificate that has made the key. Empty for a key from before feature level 5.
    pub(crate) certificate_serial: String,
}

impl AccessKey {
    pub(crate) fn generate(principal: RecordId, now_ms: u64, entropy: &mut dyn Entropy) -> Self {
        let mut id = [0; 24];
        id[..16].copy_from_slice(principal.id());
        entropy.fill(&mut id[16..]);
        let mut random = Secret::zeroed(SECRET_RANDOM_BYTES);
        entropy.fill(random.expose_mut());
        let secret = Secret::from_vec(URL_SAFE.encode(random.expose()).into_bytes());
        Self { id: AccessKeyId(id), secret, created_ms: now_ms, certificate_serial: String::new() }
    }
}
