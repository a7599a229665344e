//! Writes an incoming snapshot to a file, verifies the file, and replaces the applied state.
//!
//! The audit log is a hash chain, and a snapshot contains only the end of the chain. The missing
//! *chain entries* must reach this node's audit log before the snapshot becomes current, except
//! for a *gap* before the newest segment, which `add_segment` closes later.
//! `service::snapshot` drives the first three steps, and openraft calls the last step:
//!
//! 1. `receive` and `IncomingSnapshot::write` store the chunks in a temporary file.
//! 2. `finish_receive` verifies the file.
//! 3. `stage_entries` collects the missing chain entries, and `with_entries` attaches them.
//! 4. `install` appends the chain entries, renames the file, and replaces the state.

use std::fs::{self, File};
use std::io::{Error, ErrorKind, Write};
use std::path::PathBuf;

use conclave_audit::segment::FRAME_OVERHEAD;
use conclave_audit::{Head, check_chain_entry};
use conclave_store::{AuditStart, SegmentPosition};
use prost::Message;

use super::error::SnapshotError;
use super::staging::{ENTRIES_BEFORE_GAP, EntryStager, STAGED_ENTRIES, StagedEntries};
use super::store::{
    CheckedSnapshot, PendingInstall, RECEIVING, Snapshot, SnapshotData, SnapshotStore,
};
use crate::audit_log::FetchedSegment;
use crate::disk::{FileError, OnFile, create_file};
use crate::state_machine::{AppliedState, IndexError, RestoredState};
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
    /// The oldest entry that is not archived.
    pub(crate) audit_start: AuditStart,
    pub(crate) chain_end: Head,
    pub(crate) newest_segment: SegmentPosition,
    pub(crate) feature_level: u32,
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

    /// Adds the missing chain entries, oldest first, which makes the snapshot ready to install.
    pub(crate) fn with_entries(
        self,
        entries: Vec<StagedEntries>,
    ) -> Result<Snapshot, SnapshotError> {
        let CheckedSnapshot { meta, path, fingerprint, .. } = self.current;
        let file = File::open(&path).on(&path)?;
        let received = Some(PendingInstall { path, entries });
        Ok(Snapshot { meta, snapshot: SnapshotData { file, fingerprint, received, _reader: None } })
    }
}

impl SnapshotStore {
    pub(crate) fn receive(&self) -> Result<IncomingSnapshot, SnapshotError> {
        let path = self.dir.join(RECEIVING);
        let file = create_file(&path).on(&path)?;
        Ok(IncomingSnapshot { path, file, bytes: 0 })
    }

    /// Removes what a transfer has left. A snapshot that stayed would outlast the retirement of its
    /// domain keys.
    pub(crate) fn discard_incoming(&self) {
        for path in [RECEIVING, STAGED_ENTRIES, ENTRIES_BEFORE_GAP].map(|name| self.dir.join(name))
        {
            if let Err(error) = fs::remove_file(&path)
                && error.kind() != ErrorKind::NotFound
            {
                tracing::warn!(path = %path.display(), %error, "cannot remove a temporary file");
            }
        }
    }

    /// Starts to collect the chain entries that an incoming snapshot needs.
    pub(crate) fn stage_entries(
        &self,
        from: Head,
        target: Head,
    ) -> Result<EntryStager, SnapshotError> {
        EntryStager::create(self.dir.join(STAGED_ENTRIES), from, target)
    }

    /// Like [`Self::stage_entries`], for entries that end somewhere before `target`.
    pub(crate) fn stage_before_gap(
        &self,
        from: Head,
        target: Head,
    ) -> Result<EntryStager, SnapshotError> {
        EntryStager::create(self.dir.join(ENTRIES_BEFORE_GAP), from, target)
    }

    /// Syncs and verifies the received file.
    pub(crate) fn finish_receive(
        &self,
        incoming: IncomingSnapshot,
    ) -> Result<ReceivedSnapshot, SnapshotError> {
        incoming.file.sync_all().on(&incoming.path)?;
        let (RestoredState { state, audit_start, .. }, current) = self.check(&incoming.path)?;
        Ok(ReceivedSnapshot {
            current,
            audit_start,
            chain_end: state.head().clone(),
            newest_segment: state.segment(),
            feature_level: state.feature_level(),
        })
    }

    /// Installs a received snapshot: syncs the chain entries, renames the file, then replaces the
    /// state.
    pub(crate) fn install(
        &self,
        applied: &AppliedState,
        data: SnapshotData,
    ) -> Result<(), SnapshotError> {
        applied.pace.hurry();
        let _exclusive = self.lock_exclusive();
        let received = data.received.ok_or(SnapshotError::NotReceived)?;
        let failed = |error: IndexError| SnapshotError::Blob(Box::new(error));
        let mut index = applied.next_index().map_err(failed)?;
        let checked = index.fill(|store| self.check_and_visit(&received.path, store));
        let (restored, mut current) = checked.map_err(failed)??;
        if current.fingerprint != data.fingerprint {
            return Err(SnapshotError::Changed { file: received.path });
        }
        append_entries(applied, &restored, &received.entries)?;
        current.gaps = applied.audit_log().gaps().to_vec();
        self.make_current(&received.path, current)?;
        let archived = applied.audit_log().advance_start(restored.audit_start.clone())?;
        archived.remove();
        applied.replace(restored, index);
        Ok(())
    }

    /// Adds a fetched segment to the audit log, and durably shortens the gap. After a crash in
    /// between, the node fetches the segment again.
    pub(crate) fn add_segment(
        &self,
        applied: &AppliedState,
        fetched: FetchedSegment,
    ) -> Result<(), SnapshotError> {
        // Without this lock, only apply changes the audit log, and apply leaves the gaps alone.
        let _exclusive = self.lock_exclusive();
        if !fetched.ends_one_of(applied.audit_log().gaps()) {
            return Ok(());
        }
        // The kernel reports a failed sync only once, so the error must not count as transient.
        let lasting = |error: FileError| FileError { source: Error::other(error.source), ..error };
        fetched.rename().map_err(lasting)?;
        applied.audit_log().fill(fetched);
        let gaps = applied.audit_log().gaps().to_vec();
        self.set_gaps(gaps)
    }
}

/// Durably appends the staged entries to the audit log, from the applied end of the chain to the
/// snapshot's end. The audit log consists of files of limited size, called segments.
fn append_entries(
    applied: &AppliedState,
    restored: &RestoredState,
    parts: &[StagedEntries],
) -> Result<(), SnapshotError> {
    let mut position = applied.read(|content| content.state.segment());
    let mut audit_log = applied.audit_log();
    let bytes_max = position.bytes_max;
    let begin = |number, first| SegmentPosition { number, first, bytes: 0, bytes_max };
    let start = &restored.audit_start;
    if audit_log.end() < start.head.size {
        // The entries in between are archived, so no member has them.
        audit_log.skip_to(start.clone())?;
        position = begin(start.segment, start.head.size);
    }
    for staged in parts {
        if let Some(until) = staged.after_gap.as_ref().filter(|it| audit_log.end() < it.head.size) {
            audit_log.leave_gap(until.clone())?;
            position = begin(until.segment, until.head.size);
        }
        staged.for_each(audit_log.end(), |entry| {
            check_chain_entry(&audit_log.head().hash, audit_log.end(), &entry)
                .map_err(|_| SnapshotError::ChainMismatch)?;
            advance_position(
                &mut position,
                entry.index,
                (FRAME_OVERHEAD + entry.encoded_len()) as u64,
            );
            audit_log.append(position.number, &entry)?;
            if audit_log.pending_bytes() >= WRITE_BYTES {
                audit_log.write()?;
            }
            Ok(())
        })?;
    }
    audit_log.sync()?;
    // The segment position must match the position on the snapshot's creator. Otherwise segments
    // would begin at different entries on different nodes.
    if (audit_log.head(), position) != (restored.state.head(), restored.state.segment()) {
        return Err(SnapshotError::ChainMismatch);
    }
    Ok(())
}

/// The size of one write of fetched chain entries.
const WRITE_BYTES: usize = 1 << 20;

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
