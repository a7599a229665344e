//! The parts of the audit history that this node has yet to fetch or to verify.

use std::ops::Range;
use std::sync::Arc;

use conclave_store::AuditStart;
use parking_lot::Mutex;

use super::layout::ChainPosition;

/// Entries that this node has never had. Both ends are trusted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    /// The end of the older entries, or the start of the kept history. May lie inside a segment.
    pub(crate) after: ChainPosition,
    /// The start of the first segment after the gap.
    pub(crate) until: ChainPosition,
}

impl Gap {
    pub(crate) fn entries(&self) -> Range<u64> {
        self.after.head.size..self.until.head.size
    }

    /// The numbers of the segments whose files may be absent or incomplete.
    pub(super) fn segments(&self) -> Range<u64> {
        self.after.segment..self.until.segment
    }

    /// The part of the gap that is not archived.
    pub(super) fn kept_from(mut self, start: &AuditStart) -> Option<Self> {
        if self.after.segment < start.segment {
            self.after = start.into();
        }
        (!self.entries().is_empty()).then_some(self)
    }

    pub(crate) fn encode_all(gaps: &[Self]) -> Vec<u8> {
        ChainPosition::encode_all(gaps.iter().flat_map(|gap| [&gap.after, &gap.until]))
    }

    /// `None` unless the gaps ascend, with entries between any two gaps.
    pub(crate) fn decode_all(bytes: &[u8]) -> Option<Vec<Self>> {
        let positions = ChainPosition::decode_all(bytes)?;
        let ascends =
            positions.is_sorted_by(|a, b| a.head.size < b.head.size && a.segment <= b.segment);
        let (pairs, rest) = positions.as_chunks::<2>();
        let gaps: Vec<_> =
            pairs.iter().cloned().map(|[after, until]| Self { after, until }).collect();
        let has_segments = gaps.iter().all(|gap| !gap.segments().is_empty());
        (ascends && rest.is_empty() && has_segments).then_some(gaps)
    }
}

/// How much of the kept audit history this node has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryStatus {
    /// The entries that this node has yet to fetch, oldest first. A node with such entries is
    /// *partial*.
    pub missing: Vec<Range<u64>>,
    /// The number of entries on the disk that this process has neither written nor verified.
    pub unverified_entries: u64,
}

impl HistoryStatus {
    /// The number of entries in [`Self::missing`].
    pub fn missing_entries(&self) -> u64 {
        self.missing.iter().map(|range| range.end - range.start).sum()
    }
}

/// The status, readable without the audit log's lock, which an install holds for a long time.
#[derive(Clone, Debug, Default)]
pub(crate) struct PublishedStatus(Arc<Mutex<HistoryStatus>>);

impl PublishedStatus {
    pub(crate) fn get(&self) -> HistoryStatus {
        self.0.lock().clone()
    }

    pub(super) fn set(&self, status: HistoryStatus) {
        *self.0.lock() = status;
    }
}

#[cfg(test)]
mod tests {
    use conclave_audit::Head;

    use super::*;

    fn gap((from, first): (u64, u64), (until, end): (u64, u64)) -> Gap {
        let position = |segment, size| ChainPosition {
            segment,
            head: Head::from_parts(size, &[1; 32], &[vec![2; 32]]).unwrap(),
        };
        Gap { after: position(from, first), until: position(until, end) }
    }

    #[test]
    fn gaps_have_golden_bytes_and_must_ascend() {
        let position = |segment, size| {
            [&[0x0a, 72, 0x08, segment, 0x10, size, 0x1a, 32][..], &[1; 32], &[0x22, 32], &[2; 32]]
                .concat()
        };
        let (first, golden) = (gap((2, 4), (3, 8)), [position(2, 4), position(3, 8)].concat());
        assert_eq!(Gap::encode_all(std::slice::from_ref(&first)), golden);
        assert_eq!(Gap::decode_all(&golden), Some(vec![first.clone()]));
        for len in 1..golden.len() {
            assert_eq!(Gap::decode_all(&golden[..len]), None, "{len} bytes");
        }
        for second in [gap((3, 8), (5, 32)), gap((2, 16), (5, 32)), gap((4, 16), (4, 32))] {
            assert_eq!(Gap::decode_all(&Gap::encode_all(&[first.clone(), second])), None);
        }
    }
}
