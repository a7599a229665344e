//! Writes an incoming snapshot to a file, verifies the file, and replaces the applied state.
//!
//! The audit log is a hash chain, and a snapshot contains only the end of the chain. The missing
//! *chain entries* must reach this node's audit log before the snapshot becomes current.
//! `service::snapshot` drives the first three steps, and openraft calls the last step:
//!
//! 1. `receive` and `IncomingSnapshot::write` store the chunks in a temporary file.
//! 2. `finish_receive` verifies the file.
//! 3. `stage_entries` collects the missing chain entries, and `with_entries` attaches them.
//! 4. `install` appends the chain entries, renames the file, and replaces the state.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use conclave_audit::check_chain_entry;
use conclave_audit::segment::FRAME_OVERHEAD;
use conclave_store::{SegmentPosition, State};
use prost::Message;

use super::error::SnapshotError;
use super::staging::{EntryStager, STAGED_ENTRIES, StagedEntries};
use super::store::{
    CheckedSnapshot, PendingInstall, RECEIVING, Snapshot, SnapshotData, SnapshotStore,
};
use crate::audit_log::ChainEnd;
use crate::disk::{OnFile, create_file};
use crate::state_machine::{AppliedState, RestoredState};
use crate::types::SnapshotMeta;

/// A partly received snapshot file.
pub(crate) struct IncomingSnapshot {
    path: PathBuf,
    file: File,
    bytes: u64,
}

/// A completely received and verified snapshot.
pub(crate) struct ReceivedSnapshot {
    current: CheckedSnapshot,
    /// The chain before the oldest entry that is not archived.
    pub(crate) chain_start: ChainEnd,
    pub(crate) chain_end: ChainEnd,
}

impl IncomingSnapshot {
    /// The number of bytes received so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn write(&mut self, data: &[u8]) -> Result<(), SnapshotError> {
        self.file.write_all(data).on(&self.path)?;
        self.bytes += data.len() as u64;
        Ok(())
    }
}

impl ReceivedSnapshot {
    pub(crate) fn meta(&self) -> &SnapshotMeta {
        &self.current.meta
    }

    pub(crate) fn sha256(&self) -> [u8; 32] {
        self.current.fingerprint.sha256
    }

    /// Adds the missing chain entries, which makes the snapshot ready to install.
    pub(crate) fn with_entries(self, entries: StagedEntries) -> Result<Snapshot, SnapshotError> {
        let CheckedSnapshot { meta, path, fingerprint } = self.current;
        let file = File::open(&path).on(&path)?;
        let received = Some(PendingInstall { path, entries });
        Ok(Snapshot { meta, snapshot: SnapshotData { file, fingerprint, received } })
    }
}

impl SnapshotStore {
    pub(crate) fn receive(&self) -> Result<IncomingSnapshot, SnapshotError> {
        let path = self.dir.join(RECEIVING);
        let file = create_file(&path).on(&path)?;
        Ok(IncomingSnapshot { path, file, bytes: 0 })
    }

    /// Starts to collect the chain entries that an incoming snapshot needs.
    pub(crate) fn stage_entries(
        &self,
        from: ChainEnd,
        target: ChainEnd,
    ) -> Result<EntryStager, SnapshotError> {
        EntryStager::create(&self.dir, from, target)
    }

    /// Syncs and verifies the received file.
    pub(crate) fn finish_receive(
        &self,
        incoming: IncomingSnapshot,
    ) -> Result<ReceivedSnapshot, SnapshotError> {
        incoming.file.sync_all().on(&incoming.path)?;
        let (restored, current) = self.check(&incoming.path)?;
        let chain_start = ChainEnd::of(&restored.audit_start.head);
        Ok(ReceivedSnapshot { current, chain_start, chain_end: restored.chain_end() })
    }

    /// Installs a received snapshot: syncs the chain entries, renames the file, then replaces the
    /// state.
    pub(crate) fn install(
        &self,
        applied: &AppliedState,
        data: SnapshotData,
    ) -> Result<(), SnapshotError> {
        let _exclusive = self.lock_exclusive();
        let received = data.received.ok_or(SnapshotError::NotReceived)?;
        let (restored, current) = self.check(&received.path)?;
        if current.fingerprint != data.fingerprint {
            return Err(SnapshotError::Changed { file: received.path });
        }
        append_entries(applied, &restored, &received.entries)?;
        self.make_current(&received.path, current)?;
        let archived = applied.audit_log().advance_start(restored.audit_start.clone())?;
        archived.remove();
        let records = self.records()?.map(|record| record.map_err(Into::into));
        applied.replace(restored, records).map_err(|error| SnapshotError::Blob(Box::new(error)))?;
        let entries = self.dir.join(STAGED_ENTRIES);
        Ok(fs::remove_file(&entries).on(&entries)?)
    }
}

/// Durably appends the staged entries to the audit log, from the applied end of the chain to the
/// snapshot's end. The audit log consists of files of limited size, called segments.
fn append_entries(
    applied: &AppliedState,
    restored: &RestoredState,
    staged: &StagedEntries,
) -> Result<(), SnapshotError> {
    let (mut at, mut position) = applied.read(|content| end_of(&content.state));
    let mut audit_log = applied.audit_log();
    let start = &restored.audit_start;
    if at.size < start.head.size {
        // The entries in between are archived, so no member has them.
        audit_log.skip_to(start.clone())?;
        at = ChainEnd::of(&start.head);
        position = SegmentPosition { number: start.segment, first: at.size, bytes: 0, ..position };
    }
    staged.for_each(at.size, |entry| {
        let hash = check_chain_entry(&at.hash, at.size, &entry)
            .map_err(|_| SnapshotError::ChainMismatch)?;
        at = ChainEnd { size: at.size + 1, hash };
        advance_position(&mut position, entry.index, (FRAME_OVERHEAD + entry.encoded_len()) as u64);
        audit_log.append(position.number, &entry)?;
        if audit_log.pending_bytes() >= WRITE_BYTES {
            audit_log.write()?;
        }
        Ok(())
    })?;
    audit_log.sync()?;
    // The segment position must match the position on the snapshot's creator. Otherwise segments
    // would begin at different entries on different nodes.
    if (at, position) != end_of(&restored.state) {
        return Err(SnapshotError::ChainMismatch);
    }
    Ok(())
}

/// The size of one write of fetched chain entries.
const WRITE_BYTES: usize = 1 << 20;

fn end_of(state: &State) -> (ChainEnd, SegmentPosition) {
    (ChainEnd::of(state.head()), state.segment())
}

/// Advances `position` by one chain entry, like the store's apply. The caller checks the result
/// against the snapshot.
fn advance_position(position: &mut SegmentPosition, index: u64, frame_bytes: u64) {
    if position.bytes > 0 && position.bytes + frame_bytes > position.bytes_max {
        position.number += 1;
        position.first = index;
        position.bytes = 0;
    }
    position.bytes += frame_bytes;
}
