//! Reads the snapshot and the log of a recovery source.
//!
//! A recovery builds a new Raft group from a *source*: one surviving disk, or one snapshot with its
//! audit log. `read` is the first step, and changes no file. The caller shows the summary to the
//! operators, and uses the summary's *public* (unencrypted) records to find the encrypted root key.
//! `rebuild` then reads the source again, with the helpers in this file.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use conclave_proto::store::{Command, snapshot_item};
use conclave_store::{Kind, MemoryStore, State};
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use prost::Message;

use super::error::RecoveryError;
use super::source::{Source, SourceContents, SourceMacs};
use crate::audit_log::{Gap, explain_gap, open_gaps};
use crate::config::ReplicaConfig;
use crate::disk::OnFile;
use crate::log::{LogOwner, LogStore};
use crate::snapshot::{SnapshotReader, SnapshotStore, index_of};
use crate::state_machine::{ApplyError, RestoredState};
use crate::types::{Entry, LogId};

/// Replays a source in memory and summarizes the result.
///
/// # Errors
/// If the source is empty or damaged, or the log does not continue the snapshot.
pub async fn read(source: &Source) -> Result<SourceContents, RecoveryError> {
    read_keeping(source, |kind| kind < Kind::Key).await
}

/// Like [`read`], and keeps the blobs of the kinds that `is_kept` selects.
///
/// # Errors
/// See [`read`].
pub async fn read_keeping(
    source: &Source,
    is_kept: impl Fn(Kind) -> bool,
) -> Result<SourceContents, RecoveryError> {
    read_before(source, u64::MAX, is_kept).await
}

/// Like [`read_keeping`], without the log entries from `end` on.
///
/// # Errors
/// See [`read`].
pub async fn read_before(
    source: &Source,
    end: u64,
    is_kept: impl Fn(Kind) -> bool,
) -> Result<SourceContents, RecoveryError> {
    let files = SourceFiles::open(source)?;
    // The log comes first, because only the log tells the format of a disk.
    let log = files.log()?;
    let config = files.config();
    let snapshots = SnapshotStore::detached(&config);
    let (mut blobs, mut voter_sets) = (BTreeMap::new(), Vec::new());
    let mut state = State::with_segment_bytes(config.domain_id, config.segment_bytes);
    let mut last = None;
    let (mut audit_first, mut gaps) = (0, Vec::new());
    let mut macs = SourceMacs { snapshot: None, log: None };
    if let Some(file) = &files.snapshot {
        let (
            RestoredState { state: restored, last_applied, membership, audit_start, audit_gaps },
            current,
        ) = snapshots.check_and_visit(file, |(id, blob)| {
            if is_kept(id.kind()) {
                blobs.insert(id, Arc::from(blob));
            }
        })?;
        audit_first = audit_start.head.size;
        gaps = open_gaps(&files.audit, config.domain_id, &audit_start, audit_gaps);
        (state, last) = (restored, last_applied);
        voter_sets.clone_from(membership.membership().get_joint_config());
        macs.snapshot = Some(current);
    }
    let snapshot_index = last.map(|last: LogId| last.index);
    let mut term = last.map_or(0, |last| last.leader_id.term);
    let mut committed_index = snapshot_index.unwrap_or(0);
    let mut uncertain_checksums = BTreeMap::new();
    if let Some(mut log) = log {
        log.check_snapshot(last).await?;
        macs.log = Some(log.log_end());
        let vote = log.vote()?.map_or(0, |vote| vote.leader_id.term);
        term = term.max(vote);
        let committed = log.read_committed().await?.map_or(0, |committed| committed.index);
        committed_index = committed_index.max(committed);
        let mut pages = LogPages::after(log, last).before(end);
        while let Some(entries) = pages.next(&files).await? {
            for entry in entries {
                let index = entry.log_id.index;
                if let Some(membership) = &entry.payload.membership {
                    if index <= committed_index {
                        voter_sets.clear();
                    }
                    voter_sets.extend_from_slice(membership.get_joint_config());
                }
                match &entry.payload.command {
                    None => state.apply_blank(index)?,
                    Some(command) => {
                        let applied = state.apply(index, &decode(index, command.bytes())?)?;
                        for (id, blob) in applied.writes {
                            match blob {
                                Some(blob) if is_kept(id.kind()) => blobs.insert(id, blob),
                                _ => blobs.remove(&id),
                            };
                        }
                    }
                }
                if index > committed_index {
                    uncertain_checksums.insert(index, state.checksum());
                }
                term = term.max(entry.log_id.leader_id.term);
                last = Some(entry.log_id);
            }
        }
    }
    let last = last.ok_or_else(|| RecoveryError::Empty { path: files.path.clone() })?;
    Ok(SourceContents {
        domain_id: config.domain_id,
        snapshot_index,
        last,
        term,
        committed_index: committed_index.min(last.index),
        time_ms: state.time().0,
        audit_size: state.head().size,
        audit_head: state.head().hash,
        audit_first,
        missing_audit: gaps.iter().map(Gap::entries).collect(),
        gap_reason: gaps.last().and_then(|gap| explain_gap(&files.audit, config.domain_id, gap)),
        state_digest: state.state_digest(),
        records: state.records(),
        keys: MemoryStore::restored(state, blobs, Vec::new()),
        voter_sets,
        uncertain_checksums,
        replayed: Vec::new(),
        damaged_audit: None,
        macs,
    })
}

/// Verifies a snapshot file. The result has the blobs of the public records and of the domain's own
/// keys, but not the blobs of the clients' keys and principals.
///
/// # Errors
/// If the file is damaged, or of another domain.
pub fn read_keys(file: &Path, domain_id: [u8; 16]) -> Result<MemoryStore, RecoveryError> {
    let snapshots = SnapshotStore::detached(&ReplicaConfig::new("", "", domain_id, 0, ""));
    let mut blobs = BTreeMap::new();
    let (RestoredState { state, .. }, _) = snapshots.check_and_visit(file, |(id, blob)| {
        if id.kind() < Kind::Key {
            blobs.insert(id, Arc::from(blob));
        }
    })?;
    Ok(MemoryStore::restored(state, blobs, Vec::new()))
}

pub(super) fn decode(index: u64, command: &Bytes) -> Result<Command, ApplyError> {
    Command::decode(command.clone()).map_err(|source| ApplyError::Command { index, source })
}

/// The files of a source.
pub(super) struct SourceFiles {
    /// The path for error messages.
    pub(super) path: PathBuf,
    pub(super) snapshot: Option<PathBuf>,
    pub(super) audit: PathBuf,
    domain_id: [u8; 16],
    log: Option<(PathBuf, LogOwner)>,
}

impl SourceFiles {
    pub(super) fn open(source: &Source) -> Result<Self, RecoveryError> {
        match source {
            Source::Disk { dir, domain_id, raft_id } => {
                let config = ReplicaConfig::new(dir, "", *domain_id, *raft_id, "");
                let owner = LogOwner { domain: *domain_id, raft_id: *raft_id };
                Ok(Self {
                    path: dir.clone(),
                    snapshot: newest_snapshot(&config.snapshot_dir())?,
                    audit: config.audit_dir(),
                    domain_id: *domain_id,
                    log: Some((config.log_dir(), owner)),
                })
            }
            Source::Snapshot { file, audit } => Ok(Self {
                path: file.clone(),
                snapshot: Some(file.clone()),
                audit: audit.clone(),
                domain_id: domain_of(file)?,
                log: None,
            }),
        }
    }

    /// A configuration with the domain's settings, but without a data directory.
    pub(super) fn config(&self) -> ReplicaConfig {
        ReplicaConfig::new(PathBuf::new(), "", self.domain_id, 0, "")
    }

    pub(super) fn log(&self) -> Result<Option<LogStore>, RecoveryError> {
        let Some((path, owner)) = &self.log else { return Ok(None) };
        Ok(Some(LogStore::open_read_only(path, *owner)?))
    }
}

/// The newest snapshot in `dir`, judged by the file names.
fn newest_snapshot(dir: &Path) -> Result<Option<PathBuf>, RecoveryError> {
    let mut newest = None;
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        entries => entries.on(dir)?,
    };
    for entry in entries {
        let path = entry.on(dir)?.path();
        if let Some(index) = index_of(&path) {
            newest = newest.max(Some((index, path)));
        }
    }
    Ok(newest.map(|(_, path)| path))
}

/// The domain id in a snapshot's header.
fn domain_of(file: &Path) -> Result<[u8; 16], RecoveryError> {
    let unread = || RecoveryError::Empty { path: file.to_owned() };
    let mut reader = SnapshotReader::open(file)?;
    let first = reader.next_item().map_err(crate::snapshot::SnapshotError::from)?;
    match first.and_then(|item| item.item) {
        Some(snapshot_item::Item::Header(header)) => {
            header.domain_id.as_slice().try_into().map_err(|_| unread())
        }
        _ => Err(unread()),
    }
}

/// Reads the log entries after a snapshot, in pages of the size of a replication message.
pub(super) struct LogPages {
    log: LogStore,
    next: u64,
    end: u64,
}

impl LogPages {
    pub(super) fn after(log: LogStore, snapshot: Option<LogId>) -> Self {
        let end = log.log_state().ok().and_then(|state| state.last_log_id);
        let next = snapshot.map_or(0, |snapshot| snapshot.index + 1);
        Self { log, next, end: end.map_or(0, |last| last.index + 1) }
    }

    pub(super) fn before(self, end: u64) -> Self {
        Self { end: self.end.min(end), ..self }
    }

    pub(super) async fn next(
        &mut self,
        files: &SourceFiles,
    ) -> Result<Option<Vec<Entry>>, RecoveryError> {
        if self.next >= self.end {
            return Ok(None);
        }
        let entries = self.log.limited_get_log_entries(self.next, self.end).await?;
        let first = entries.first().map(|entry| entry.log_id.index);
        if first != Some(self.next) {
            return Err(RecoveryError::Gap { path: files.path.clone(), wanted: self.next });
        }
        self.next += entries.len() as u64;
        Ok(Some(entries))
    }
}
