//! Reads the audit log of a recovery source, without changing a file.
//!
//! The audit files count only up to the snapshot. The later entries come from a replay of the Raft
//! log, because the node may have stopped before writing them.

use conclave_proto::audit::ChainEntry;

use super::error::RecoveryError;
use super::read::{LogPages, SourceFiles, decode};
use super::source::{Source, SourceContents};
use crate::audit_log::{ChainEnd, open_gaps, read_chain};
use crate::snapshot::SnapshotStore;
use crate::state_machine::RestoredState;

/// Gives each kept audit entry of `source` to `take`, oldest first. On a partial disk, begins after
/// [`SourceContents::missing_audit`]. `contents` must come from [`read`](super::read()) on the same
/// source.
///
/// # Errors
/// If the entries do not lead to the audit head in `contents`. Discard all entries after an error.
pub async fn read_history(
    source: &Source,
    contents: &SourceContents,
    mut take: impl FnMut(&ChainEntry),
) -> Result<(), RecoveryError> {
    let files = SourceFiles::open(source)?;
    let config = files.config();
    let RestoredState { mut state, last_applied, audit_start, audit_gaps, .. } =
        match &files.snapshot {
            Some(file) => SnapshotStore::detached(&config).check(file)?.0,
            None => RestoredState::initial(&config),
        };
    let newest_gap = open_gaps(&files.audit, config.domain_id, &audit_start, audit_gaps).pop();
    let start = newest_gap.map_or_else(|| (&audit_start).into(), |gap| gap.until);
    read_chain(&files.audit, &start, ChainEnd::of(state.head()), &mut take)?;
    if let Some(log) = files.log()? {
        let mut pages = LogPages::after(log, last_applied);
        while let Some(entries) = pages.next(&files).await? {
            for entry in entries {
                let index = entry.log_id.index;
                let Some(command) = &entry.payload.command else {
                    state.apply_blank(index)?;
                    continue;
                };
                let applied = state.apply(index, &decode(index, command.bytes())?)?;
                applied.chain_entries.iter().for_each(|appended| take(&appended.entry));
            }
        }
    }
    match state.head().hash == contents.audit_head {
        true => Ok(()),
        false => Err(RecoveryError::Changed),
    }
}
