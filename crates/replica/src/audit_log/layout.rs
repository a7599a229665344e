//! Positions in the audit log, which is a hash chain of *chain entries* in numbered files
//! (*segments*).

use std::path::{Path, PathBuf};

use conclave_audit::{Hash, Head, segment};
use conclave_proto::audit::ChainEntry;

/// The distance between two chain entries whose file offsets are kept in memory.
const MARK_INTERVAL: u64 = 64;

/// The maximum number of chain entries between two anchors. An anchor is a trusted chain hash, and
/// takes 40 bytes of memory.
pub(super) const ANCHOR_INTERVAL: u64 = 256;

/// The range and the sparse offset index of one file.
#[derive(Clone, Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    /// The index of the first chain entry.
    pub(super) first: u64,
    /// The index after the last chain entry.
    pub(super) end: u64,
    /// The length of the file, including pending bytes.
    pub(super) bytes: u64,
    /// Index and offset of every [`MARK_INTERVAL`]th chain entry, beginning with the first. Empty
    /// if the file was not read since the start.
    pub(super) marks: Marks,
}

pub(super) type Marks = Vec<(u64, u64)>;

impl Segment {
    pub(super) fn new(number: u64, first: u64) -> Self {
        let bytes = segment::HEADER_LEN as u64;
        Self { number, first, end: first, bytes, marks: Vec::new() }
    }

    /// Adds the next chain entry, whose frame ends at `end_offset`.
    pub(super) fn add_entry(&mut self, end_offset: u64) {
        if (self.end - self.first).is_multiple_of(MARK_INTERVAL) {
            self.marks.push((self.end, self.bytes));
        }
        self.end += 1;
        self.bytes = end_offset;
    }
}

/// The length of an audit chain, and the hash after the last entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChainEnd {
    pub(crate) size: u64,
    pub(crate) hash: Hash,
}

impl ChainEnd {
    pub(crate) fn of(head: &Head) -> Self {
        Self { size: head.size, hash: head.hash }
    }

    /// The end that `entry` claims. Apply and the segment reader produce only hashes of the right
    /// length.
    pub(super) fn after(entry: &ChainEntry) -> Self {
        Self { size: entry.index + 1, hash: entry.hash.as_slice().try_into().unwrap_or_default() }
    }
}

pub(super) fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.seg"))
}
