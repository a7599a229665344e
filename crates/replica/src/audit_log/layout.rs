//! Positions in the audit log, which is a hash chain of *chain entries* in numbered files
//! (*segments*).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use conclave_audit::{Hash, Head, segment};
use conclave_proto::audit::ChainEntry;
use conclave_proto::raft as proto;
use conclave_store::AuditStart;
use prost::Message;

/// The distance between two chain entries whose file offsets are kept in memory.
pub(super) const MARK_INTERVAL: u64 = 64;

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
    pub(super) marks: Vec<(u64, u64)>,
    /// The *boundary*: the trusted chain before the first entry. `None` if not known yet.
    pub(super) before: Option<Head>,
    /// Chain hashes that verify later reads from the disk, oldest first. The anchors of a verified
    /// file begin with the boundary, and the anchors of a full file end with the file. Empty if the
    /// file was not read since the start.
    pub(super) anchors: Vec<ChainEnd>,
    /// Inner hashes of the Merkle tree: for a multiple of [`ANCHOR_INTERVAL`], the root of the
    /// largest perfect subtree that ends there. Any of them may be unknown.
    pub(super) subtrees: BTreeMap<u64, Hash>,
    /// Whether the marks and the anchors come from a saved outline, so that a scrub is still due.
    pub(super) is_outlined: bool,
}

impl Segment {
    pub(super) fn new(number: u64, first: u64) -> Self {
        let bytes = segment::HEADER_LEN as u64;
        Self {
            number,
            first,
            end: first,
            bytes,
            marks: Vec::new(),
            before: None,
            anchors: Vec::new(),
            subtrees: BTreeMap::new(),
            is_outlined: false,
        }
    }

    /// An empty segment after the trusted chain `before`.
    pub(super) fn after(number: u64, before: &Head) -> Self {
        let anchors = vec![ChainEnd::of(before)];
        Self { before: Some(before.clone()), anchors, ..Self::new(number, before.size) }
    }

    /// Whether this process has written or verified every entry.
    pub(super) fn is_verified(&self) -> bool {
        self.is_anchored() && !self.is_outlined
    }

    /// Whether a read can verify any entry, without a scrub of the file.
    pub(super) fn is_anchored(&self) -> bool {
        self.anchors.first().is_some_and(|anchor| anchor.size == self.first)
    }

    /// The anchor from which this process has written or verified the entries.
    pub(super) fn verified_from(&self) -> Option<ChainEnd> {
        self.anchors.first().copied().filter(|_| !self.is_outlined)
    }

    pub(super) fn unverified_entries(&self) -> u64 {
        self.verified_from().map_or(self.end, |anchor| anchor.size) - self.first
    }

    /// Keeps the newest subtree of a trusted chain that ends at a multiple of [`ANCHOR_INTERVAL`].
    pub(super) fn note_subtree(&mut self, head: &Head) {
        if head.size.is_multiple_of(ANCHOR_INTERVAL)
            && let Some(root) = head.frontier().last()
        {
            self.subtrees.insert(head.size, *root);
        }
    }

    pub(super) fn start(&self) -> Option<ChainPosition> {
        Some(ChainPosition { segment: self.number, head: self.before.clone()? })
    }

    pub(super) fn add_anchor(&mut self, anchor: ChainEnd) {
        if self.anchors.last() != Some(&anchor) {
            self.anchors.push(anchor);
        }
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

/// A place in the audit log: a segment, and the chain up to a point in this segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ChainPosition {
    pub(crate) segment: u64,
    pub(crate) head: Head,
}

impl ChainPosition {
    pub(crate) fn to_proto(&self) -> proto::ChainPosition {
        proto::ChainPosition {
            segment: self.segment,
            size: self.head.size,
            hash: self.head.hash.to_vec().into(),
            frontier: self.head.frontier().iter().map(|node| node.to_vec().into()).collect(),
        }
    }

    /// `None` for a malformed message.
    pub(crate) fn from_proto(wire: &proto::ChainPosition) -> Option<Self> {
        let frontier: Vec<_> = wire.frontier.iter().map(|node| node.to_vec()).collect();
        let head = Head::from_parts(wire.size, &wire.hash, &frontier).ok()?;
        // Every segment has at least one entry.
        (1..=head.size + 1).contains(&wire.segment).then_some(Self { segment: wire.segment, head })
    }

    pub(super) fn encode_all<'a>(positions: impl IntoIterator<Item = &'a Self>) -> Vec<u8> {
        let positions = positions.into_iter().map(Self::to_proto).collect();
        proto::ChainPositions { positions }.encode_to_vec()
    }

    pub(super) fn decode_all(bytes: &[u8]) -> Option<Vec<Self>> {
        proto::ChainPositions::decode(bytes).ok()?.positions.iter().map(Self::from_proto).collect()
    }
}

impl From<&AuditStart> for ChainPosition {
    fn from(start: &AuditStart) -> Self {
        Self { segment: start.segment, head: start.head.clone() }
    }
}

pub(super) fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.seg"))
}
