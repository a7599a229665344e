//! What the process remembers of an entry on the disk: the place of its *record*, and a tag with
//! which a later read detects any change to the record.
//!
//! The tag is a GMAC under a random key of the open log. Neither the key nor a tag leaves the
//! process, so an attacker who writes to the disk can only guess. A SHA-256 would need no key, but
//! would hash the whole log a second time, after the history digest.

use conclave_crypto::aead::NONCE_LEN;
use conclave_crypto::{Key, SystemEntropy, gmac};

use super::format::ids::SegmentNumber;

/// The position and the tag of an entry's record.
#[derive(Clone, Copy)]
pub(super) struct Slot {
    /// Meaningless until the entry is durable, and so are `offset` and `tag`.
    pub(super) segment: SegmentNumber,
    /// The offset in the segment file.
    pub(super) offset: u32,
    /// The length of the record, without sector headers.
    pub(super) bytes: u32,
    /// The tag of the record as this process wrote or authenticated it. The disk may return other
    /// bytes later.
    pub(super) tag: [u8; gmac::TAG_LEN],
}

impl Slot {
    /// The slot of a record that is not written yet.
    pub(super) fn unplaced(bytes: usize) -> Self {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        Self { segment: SegmentNumber(0), offset: 0, bytes, tag: [0; gmac::TAG_LEN] }
    }
}

/// The key of the slots' tags. It is independent of the disk key, so a sealed node has it too.
#[derive(Debug)]
pub(super) struct SlotKey(Key);

impl SlotKey {
    /// Each opening of a log needs a new key, because it may reuse the place of a torn batch.
    pub(super) fn generate() -> Self {
        Self(Key::generate(&mut SystemEntropy))
    }

    /// The slot of `record`, which is at `offset` in the file of `segment`.
    pub(super) fn make_slot(&self, segment: SegmentNumber, offset: u64, record: &[u8]) -> Slot {
        let offset = offset as u32;
        let tag = gmac::compute_tag(&self.0, &nonce(segment, offset), record);
        Slot { segment, offset, bytes: record.len() as u32, tag }
    }

    /// Whether `record` is the record from which this key has made `slot`.
    pub(super) fn is_unchanged(&self, slot: &Slot, record: &[u8]) -> bool {
        gmac::verify_tag(&self.0, &nonce(slot.segment, slot.offset), record, &slot.tag)
    }
}

/// A place is unique, because an open log writes each sector once, also after a truncation.
fn nonce(segment: SegmentNumber, offset: u32) -> [u8; NONCE_LEN] {
    let mut nonce = [0; NONCE_LEN];
    nonce[..4].copy_from_slice(&segment.0.to_be_bytes());
    nonce[4..8].copy_from_slice(&offset.to_be_bytes());
    nonce
}

#[cfg(test)]
mod tests {
    use super::{SegmentNumber, Slot, SlotKey};

    #[test]
    fn a_slot_accepts_only_its_record_at_its_place_under_its_key() {
        let key = SlotKey::generate();
        let slot = key.make_slot(SegmentNumber(3), 4_112, b"record");
        assert!(key.is_unchanged(&slot, b"record"));
        assert!(!key.is_unchanged(&slot, b"recorD"));
        assert!(!key.is_unchanged(&Slot { segment: SegmentNumber(4), ..slot }, b"record"));
        assert!(!key.is_unchanged(&Slot { offset: 4_113, ..slot }, b"record"));
        assert!(!SlotKey::generate().is_unchanged(&slot, b"record"));
    }
}
