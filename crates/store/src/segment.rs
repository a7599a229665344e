//! The write position in the audit log's files.
//!
//! On disk, the audit log is a series of *segment* files, with a *frame* (length, checksum and
//! content) for each entry of the log's hash chain. The state machine counts the bytes, so all
//! replicas start a new segment at the same chain entry.

use crate::limits::SEGMENT_BYTES;

/// The current segment of the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentPosition {
    /// The segment number, from 1.
    pub number: u64,
    /// The index of the segment's first chain entry.
    pub first: u64,
    /// The total size of the segment's frames.
    pub bytes: u64,
    /// The size limit of a segment. Must be equal on all replicas.
    pub bytes_max: u64,
}

impl SegmentPosition {
    pub(crate) fn new(bytes_max: u64) -> SegmentPosition {
        SegmentPosition { number: 1, first: 0, bytes: 0, bytes_max }
    }

    /// Accounts for the frame of chain entry `index`. Returns true if the frame starts a new
    /// segment.
    pub(crate) fn add(&mut self, index: u64, frame_bytes: u64) -> bool {
        let rolls = self.bytes > 0 && self.bytes + frame_bytes > self.bytes_max;
        if rolls {
            self.close(index);
        }
        self.bytes += frame_bytes;
        rolls
    }

    /// Begins the next segment with the chain entry `index`, unless this one is empty.
    pub(crate) fn close(&mut self, index: u64) {
        if self.bytes > 0 {
            *self = SegmentPosition { number: self.number + 1, first: index, bytes: 0, ..*self };
        }
    }
}

impl Default for SegmentPosition {
    fn default() -> Self {
        SegmentPosition::new(SEGMENT_BYTES)
    }
}
