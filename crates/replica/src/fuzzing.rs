//! Entry points to the private parsers of untrusted bytes, for `conclave-fuzz` only. Each function
//! returns whether the input was accepted, and panics on an inconsistency.

use std::path::Path;

use bytes::Bytes;
use conclave_proto::peer::ChangeMembersRequest;
use conclave_proto::raft::AppendEntriesRequest;
use conclave_proto::store::SnapshotItem;

use crate::audit_log::Gap;
use crate::snapshot::SnapshotFileError;

/// Parses an AppendEntries request like a follower.
pub fn append_entries(request: AppendEntriesRequest) -> bool {
    crate::service::parse_append(request).is_ok()
}

/// Parses a membership change like the leader.
pub fn change_members(request: ChangeMembersRequest) -> bool {
    crate::leader::is_well_formed(request)
}

/// Parses one log record, framed with a valid checksum.
pub fn log_record(kind: u8, body: &[u8]) -> bool {
    crate::log::fuzzing::record(kind, body)
}

/// Parses the payload of a log batch.
pub fn log_payload(payload: Bytes) -> bool {
    crate::log::fuzzing::payload(payload)
}

/// Parses a list of gaps, and thereby a list of boundaries.
pub fn audit_gaps(bytes: &[u8]) -> bool {
    let Some(gaps) = Gap::decode_all(bytes) else { return false };
    assert!(gaps.iter().all(|gap| !gap.entries().is_empty()));
    assert_eq!(Gap::decode_all(&Gap::encode_all(&gaps)), Some(gaps));
    true
}

/// Passes each item of a snapshot file to `take`, until `take` returns false.
///
/// # Errors
/// If the file is incomplete or damaged.
pub fn snapshot_items(
    file: &Path,
    mut take: impl FnMut(SnapshotItem) -> bool,
) -> Result<(), SnapshotFileError> {
    let mut reader = crate::snapshot::SnapshotReader::open(file)?;
    while let Some(item) = reader.next_item()? {
        if !take(item) {
            break;
        }
    }
    Ok(())
}
