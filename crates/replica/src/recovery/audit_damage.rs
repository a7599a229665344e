//! Lets a recovery go on without a damaged audit file, because the keys need none.

use super::error::RecoveryError;
use super::read::SourceFiles;
use super::source::{Source, SourceContents};
use crate::audit_log::{BoundaryFile, ChainEnd, ChainPosition, Gap, open_gaps, read_chain};
use crate::snapshot::SnapshotStore;
use crate::state_machine::RestoredState;

/// Reads the audit files of `source`. If one is unusable, `contents` gives up the entries before the
/// next place where the log can begin: a boundary that the node has noted, or else the snapshot's end.
///
/// # Errors
/// If the snapshot is unusable.
pub fn give_up_damaged_audit(
    source: &Source,
    contents: &mut SourceContents,
) -> Result<(), RecoveryError> {
    let files = SourceFiles::open(source)?;
    let Some(snapshot) = &files.snapshot else { return Ok(()) };
    let RestoredState { state, audit_start, audit_gaps, .. } =
        SnapshotStore::detached(&files.config()).check(snapshot)?.0;
    let boundaries = match source {
        Source::Disk { dir, .. } => BoundaryFile::in_dir(dir).load_unauthenticated(),
        Source::Snapshot { .. } => Vec::new(),
    };
    let end = ChainPosition { segment: state.segment().number + 1, head: state.head().clone() };
    let newest_gap = open_gaps(&files.audit, contents.domain_id, &audit_start, audit_gaps).pop();
    let mut kept = newest_gap.map_or_else(|| (&audit_start).into(), |gap| gap.until);
    loop {
        let mut intact = kept.head.size;
        let read = read_chain(&files.audit, &kept, ChainEnd::of(&end.head), &mut |_| intact += 1);
        let Err(error) = read else { return Ok(()) };
        let is_later = |it: &&ChainPosition| (intact + 1..end.head.size).contains(&it.head.size);
        kept = boundaries.iter().find(is_later).unwrap_or(&end).clone();
        let gap = Gap { after: (&audit_start).into(), until: kept.clone() };
        contents.missing_audit = Vec::from([gap.entries()]);
        contents.gap_reason = Some(error.to_string());
        contents.damaged_audit = Some(gap);
    }
}
