//! The description of a slot and its token.

use crate::codec::{Reader, WireError, Writer};
use crate::key::{KEYS_MAX, Key, LABEL_BYTES_MAX};

/// A slot that the agent's flags define, with a read-only token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slot {
    /// The token's label: at most [`LABEL_BYTES_MAX`] bytes, and unique within the agent.
    pub label: String,
    /// The token's serial number, which programs store in URIs.
    pub serial: [u8; 8],
    /// The keys that the agent has loaded. Without any, the slot is empty.
    pub keys: Vec<Key>,
}

impl Slot {
    /// The slot of a key that shares no token.
    pub fn of_key(key: Key) -> Self {
        let serial = std::array::from_fn(|index| key.name.id[index]);
        Self { label: key.name.label.clone(), serial, keys: vec![key] }
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self {
            label: reader.read_text(LABEL_BYTES_MAX)?,
            serial: reader.read_array()?,
            keys: reader.read_list(KEYS_MAX, Key::read)?,
        })
    }

    pub(crate) fn write(&self, writer: &mut Writer) {
        writer.put_bytes(self.label.as_bytes());
        writer.put_array(&self.serial);
        writer.put_list(&self.keys, Key::write);
    }
}
