//! The start of the audit history that the nodes keep.
//!
//! Archiving removes the oldest *segments* (files) of the audit log from all nodes. A public record
//! names the first remaining segment, so the start is replicated and authenticated like any other
//! record. A missing segment from the start on is damage.

use conclave_audit::{DomainId, Head};
use conclave_proto::audit::AuditCursor;
use prost::Message;

use crate::{ReadError, RecordId, View, Write, public};

/// The first segment of the audit log that is not archived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditStart {
    /// The segment's number, from 1.
    pub segment: u64,
    /// The chain before the segment. `head.size` is the index of the segment's first entry.
    pub head: Head,
}

impl AuditStart {
    /// The record of the start. Absent before the first archiving.
    pub const RECORD: RecordId = public::AUDIT_START.id;

    /// The start of a log without archived segments.
    pub fn genesis(domain: &DomainId) -> Self {
        Self { segment: 1, head: Head::genesis(domain) }
    }

    /// The start in the applied state.
    ///
    /// # Errors
    /// If the record is unreadable or malformed.
    pub fn read(domain: &DomainId, view: &impl View) -> Result<Self, ReadError> {
        Self::from_record(domain, view.blob(&Self::RECORD)?.as_deref())
    }

    /// Parses the blob of [`Self::RECORD`], for example from a snapshot.
    ///
    /// # Errors
    /// If the blob is malformed.
    pub fn from_record(domain: &DomainId, blob: Option<&[u8]>) -> Result<Self, ReadError> {
        let Some(blob) = blob else { return Ok(Self::genesis(domain)) };
        let damaged = || ReadError::Damaged { record: Self::RECORD };
        let cursor = AuditCursor::decode(blob).map_err(|_| damaged())?;
        // Every segment has at least one entry.
        if !(2..=cursor.next.saturating_add(1)).contains(&cursor.segment) {
            return Err(damaged());
        }
        let head = Head::from_parts(cursor.next, &cursor.hash, &cursor.frontier);
        Ok(Self { segment: cursor.segment, head: head.map_err(|_| damaged())? })
    }

    /// The write that archives all earlier segments.
    pub fn to_write(&self) -> Write {
        let cursor = AuditCursor {
            target: String::new(),
            next: self.head.size,
            hash: self.head.hash.to_vec(),
            segment: self.segment,
            frontier: self.head.frontier().iter().map(|node| node.to_vec()).collect(),
            settings: None,
            archive: None,
        };
        Write::put(Self::RECORD, cursor.encode_to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_has_golden_bytes_and_a_malformed_record_is_refused() {
        let head = Head::from_parts(4, &[1; 32], &[vec![2; 32]]).unwrap();
        let start = AuditStart { segment: 3, head };
        let golden = [&[0x10, 4, 0x1a, 32][..], &[1; 32], &[0x20, 3, 0x2a, 32], &[2; 32]].concat();
        assert_eq!(start.to_write(), Write::put(AuditStart::RECORD, golden.clone()));
        assert_eq!(AuditStart::from_record(&[0; 16], Some(&golden)).unwrap(), start);
        for len in 0..golden.len() {
            assert!(AuditStart::from_record(&[0; 16], Some(&golden[..len])).is_err());
        }
    }
}
