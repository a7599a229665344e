//! Recovers a domain that has lost its quorum, from one disk or one snapshot.
//!
//! [`read()`] inspects the source without changing it. [`rebuild()`] creates the data directory of
//! a new Raft group with one member. No replica may run on either directory meanwhile.
//!
//! The new log begins far beyond the end of the old log ([`INDEX_GAP`]). So the new group reuses no
//! log index, revision, session id or Raft id, not even from entries that only the lost nodes had.
//! The member gets a new Raft id, and exchanges no calls with the old group.

mod read;
mod rebuild;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use conclave_crypto::Key;
use conclave_store::RecordId;

use crate::applied::ApplyError;
use crate::disk::FileError;
use crate::log::{Ending, OpenError};
use crate::segments::SegmentsError;
use crate::snapshot::{Current, SnapshotError};
use crate::types::{LogId, RaftId};

pub use read::read;
pub use rebuild::rebuild;

/// The minimum gap between the old log and the new log. The real gap is random, and up to twice as
/// large. At 10,000 entries per second, a log needs three and a half years to cross the gap.
pub const FAR: u64 = 1 << 40;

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

/// A summary of the content of a [`Source`].
#[derive(Clone, Debug)]
pub struct Holding {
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
    /// The digest over all records after the last log entry.
    pub state_digest: [u8; 32],
    /// The number of records.
    pub records: usize,
    /// The unencrypted records after the last log entry.
    pub public: BTreeMap<RecordId, Arc<[u8]>>,
    codes: Codes,
}

/// The digests and MACs that authenticate a source.
#[derive(Clone, Debug, PartialEq)]
struct Codes {
    snapshot: Option<Current>,
    log: Option<Ending>,
}

impl Holding {
    /// Whether the snapshot and the log were each written under one of `keys`.
    pub fn is_under(&self, keys: &[Key]) -> bool {
        let Codes { snapshot, log } = &self.codes;
        let is_own = |snapshot: &Current| keys.iter().any(|key| snapshot.is_under(key));
        snapshot.as_ref().is_none_or(is_own)
            && log.is_none_or(|log| keys.iter().any(|key| log.is_under(key)))
    }

    /// The number of log entries that are not known to be committed.
    pub fn uncertain(&self) -> u64 {
        self.last.index.saturating_sub(self.committed_index)
    }
}

/// Why a recovery failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum RecoveryError {
    #[error("{}: found no log entry and no snapshot; recover from another disk", path.display())]
    Nothing { path: PathBuf },
    /// The log does not continue the snapshot.
    #[error(
        "{}: the log begins after entry {wanted}, where the snapshot ends; recover from another disk",
        path.display()
    )]
    Gap { path: PathBuf, wanted: u64 },
    #[error(
        "the source changed while it was read; stop all processes that use the source, then try again"
    )]
    Changed,
    #[error(
        "{}: the snapshot's audit log is missing; pass its directory with --audit-dir",
        path.display()
    )]
    NoAudit { path: PathBuf },
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Log(#[from] OpenError),
    #[error("Raft log: {0}")]
    LogIo(#[from] std::io::Error),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Segments(#[from] SegmentsError),
    /// The log contains an entry that this version must not apply.
    #[error(transparent)]
    Fatal(#[from] conclave_store::Fatal),
    #[error(transparent)]
    Apply(#[from] ApplyError),
}
