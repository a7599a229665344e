//! The id of a stored key.

use std::fmt;

/// A stored key's id: 16 bytes, shown as 32 hex digits, and so never like the id of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoredKeyId([u8; 16]);

impl StoredKeyId {
    /// Wraps the binary form.
    pub const fn new(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// The binary form, used in record ids.
    pub fn bytes(&self) -> &[u8; 16] {
        &self.0
    }

    /// The inverse of `Display`. Accepts digits in upper or lower case.
    pub fn parse(text: &str) -> Option<Self> {
        let mut id = [0; 16];
        hex::decode_to_slice(text, &mut id).ok().map(|()| Self(id))
    }

    /// Also accepts the dashes of a UUID, which some clients add to any 32 digits.
    pub(crate) fn parse_with_dashes(text: &str) -> Option<Self> {
        let is_uuid = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
        if is_uuid { Self::parse(&text.replace('-', "")) } else { Self::parse(text) }
    }

    pub(crate) fn from_stored(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }
}

impl fmt::Display for StoredKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}
