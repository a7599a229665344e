//! Reads the old audit log: the segment files up to the snapshot, and then the replayed entries.
//! The segment files have today's format.

use conclave_audit::Head;
use conclave_audit::segment::Reader;
use conclave_proto::audit::ChainEntry;

use super::files::{self, DomainFolder};
use super::state::State;
use crate::error::MigrateError;

/// Verifies the hash chain, and gives `take` every entry in order. Returns the log index of the
/// last entry in the files: the node has applied this entry, so the entry is committed.
///
/// The files after the snapshot are also a check of the replay, because the old node wrote them.
pub(super) fn read_chain(
    folder: &DomainFolder,
    (at_snapshot, state): (&Head, &State),
    mut take: impl FnMut(&ChainEntry) -> Result<(), MigrateError>,
) -> Result<u64, MigrateError> {
    let dir = folder.path.join("audit");
    let damaged = |cause: String| MigrateError::AuditDamaged { path: dir.clone(), cause };
    let (mut head, mut applied_index) = (Head::genesis(&folder.domain_id), 0);
    let mut replayed = state.replayed.iter().map(|replayed| &replayed.chain_entry);
    'files: for (_, path) in folder.numbered("audit", "seg")? {
        let file = files::read(&path, files::SEGMENT)?;
        // After the snapshot, a crash can leave unreadable files. The replay has their entries.
        let mut frames = match Reader::open(&file) {
            Ok((_, frames)) => frames,
            Err(_) if head.size >= at_snapshot.size => break,
            Err(error) => return Err(damaged(format!("{}: {error}", path.display()))),
        };
        loop {
            let chain_entry = match frames.next_frame() {
                Ok(Some(frame)) => frame.chain_entry,
                Ok(None) => break,
                Err(_) if head.size >= at_snapshot.size => break 'files,
                Err(error) => return Err(damaged(format!("{}: {error}", path.display()))),
            };
            if head.size >= at_snapshot.size && chain_entry.index > head.size {
                break 'files;
            }
            head.verify_and_append(&chain_entry).map_err(|error| damaged(error.to_string()))?;
            let expected = if head.size > at_snapshot.size {
                &replayed.next().ok_or_else(|| MigrateError::LostWrites(dir.clone()))?.hash[..]
            } else if head.size == at_snapshot.size {
                &at_snapshot.hash[..]
            } else {
                &head.hash[..]
            };
            if head.hash != expected {
                let index = chain_entry.index;
                return Err(damaged(format!("entry {index} is not of the Raft log's history")));
            }
            applied_index = chain_entry.log_index;
            take(&chain_entry)?;
        }
    }
    if head.size < at_snapshot.size {
        return Err(damaged(format!("the entries from {} on are missing", head.size)));
    }
    replayed.try_for_each(take)?;
    Ok(applied_index)
}
