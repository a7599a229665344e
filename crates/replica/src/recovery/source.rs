//! The source of a recovery, and the summary of its content.
//!
//! A recovery builds a new Raft group from the source, after the old group has lost its quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use conclave_crypto::Key;
use conclave_store::{AuditStart, MemoryStore, ReplayError, SavedChange};

use super::error::RecoveryError;
use crate::audit_log::Gap;
use crate::log::LogEnd;
use crate::snapshot::{CheckedSnapshot, add_gap};
use crate::types::{LogId, RaftId};

/// Where to recover from.
#[derive(Clone, Debug)]
pub enum Source {
    /// A surviving disk.
    Disk {
        /// The domain's directory.
        dir: PathBuf,
        /// The domain's id.
        domain_id: [u8; 16],
        /// The Raft id of the disk's node.
        raft_id: RaftId,
    },
    /// A snapshot with its audit log.
    Snapshot {
        /// The snapshot file.
        file: PathBuf,
        /// The directory of the audit segments.
        audit: PathBuf,
    },
}

/// Marks a copy of a snapshot as lacking the audit entries from `first` to `kept`, like that of a
/// node that has not fetched them. `kept` may be the end of the log. Returns the file's new path.
///
/// # Errors
/// If the directory of `file` cannot be changed.
pub fn mark_audit_missing(
    file: &Path,
    first: &AuditStart,
    kept: &AuditStart,
) -> Result<PathBuf, RecoveryError> {
    Ok(add_gap(file, Gap { after: first.into(), until: kept.into() })?)
}

/// A summary of the content of a [`Source`].
#[derive(Clone, Debug)]
pub struct SourceContents {
    /// The domain.
    pub domain_id: [u8; 16],
    /// Log index of the snapshot, if there is one.
    pub snapshot_index: Option<u64>,
    /// The last log entry.
    pub last: LogId,
    /// The highest term in the vote or the log.
    pub term: u64,
    /// The last log index known to be committed. Later entries may or may not be committed.
    pub committed_index: u64,
    /// Cluster time of the last batch, milliseconds since 1970.
    pub time_ms: u64,
    /// The number of entries in the audit log.
    pub audit_size: u64,
    /// The chain hash after the last audit entry.
    pub audit_head: [u8; 32],
    /// The oldest audit entry that is not archived, according to the snapshot.
    pub audit_first: u64,
    /// The audit entries that the source's node had yet to fetch, oldest first.
    pub missing_audit: Vec<Range<u64>>,
    /// The absent or unusable files that keep the newest gap open.
    pub gap_reason: Option<String>,
    /// The digest over all records after the last log entry.
    pub state_digest: [u8; 32],
    /// The number of records.
    pub records: usize,
    /// The state after the last log entry. By default, only the public records and the domain's own
    /// keys have blobs.
    pub keys: MemoryStore,
    /// The sets of voters that may still commit: the last committed configuration, and all later
    /// configurations in the log.
    pub voter_sets: Vec<BTreeSet<RaftId>>,
    /// The checksum of the records after each entry that is not known to be committed.
    pub uncertain_checksums: BTreeMap<u64, u64>,
    /// The changes from the key journal that follow the last log entry.
    pub(super) replayed: Vec<Arc<SavedChange>>,
    /// The audit entries that the recovery gives up because of an unusable file.
    pub(super) damaged_audit: Option<Gap>,
    pub(super) macs: SourceMacs,
}

/// The digests and MACs that authenticate a source.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct SourceMacs {
    pub(super) snapshot: Option<CheckedSnapshot>,
    pub(super) log: Option<LogEnd>,
}

impl SourceContents {
    /// Whether the snapshot and the log each have a valid MAC under one of `keys`, the MAC keys of
    /// the source's node.
    pub fn is_authentic(&self, keys: &[Key]) -> bool {
        let SourceMacs { snapshot, log } = &self.macs;
        let is_own = |snapshot: &CheckedSnapshot| keys.iter().any(|key| snapshot.is_authentic(key));
        snapshot.as_ref().is_none_or(is_own)
            && log.is_none_or(|log| keys.iter().any(|key| log.is_authentic(key)))
    }

    /// Whether `other` was read from the same snapshot and the same log.
    pub fn has_files_of(&self, other: &Self) -> bool {
        self.macs == other.macs
    }

    /// Continues [`Self::keys`] with a change, which a rebuild then applies too. All other fields keep
    /// describing the source.
    ///
    /// # Errors
    /// If the change does not fit. The contents are unusable afterwards.
    pub fn replay(&mut self, change: &Arc<SavedChange>) -> Result<(), ReplayError> {
        self.keys.replay(change)?;
        self.replayed.push(Arc::clone(change));
        Ok(())
    }

    /// The number of log entries that are not known to be committed.
    pub fn uncertain_entries(&self) -> u64 {
        self.last.index.saturating_sub(self.committed_index)
    }
}
