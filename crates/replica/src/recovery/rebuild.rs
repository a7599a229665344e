//! Creates the data directory of a new Raft group with one member.
//!
//! This is the second step of a recovery after the loss of a quorum. `read` has summarized the
//! *source*: one surviving disk, or one snapshot with its audit log. `rebuild` then:
//!
//! 1. copies the files (*segments*) of the audit log;
//! 2. applies the source's snapshot and its whole log, including entries not known to be committed,
//!    and then the changes from the key journal;
//! 3. jumps to a log index far beyond the old log, so that no index of the lost nodes is reused;
//! 4. writes a snapshot with the new membership, and an empty log that continues the snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use conclave_audit::segment::{HEADER_LEN, parse_header};
use conclave_crypto::{Entropy, Key, SystemEntropy};
use openraft::storage::RaftLogStorage;
use tokio::sync::mpsc;

use super::error::RecoveryError;
use super::read::{LogPages, SourceFiles};
use super::source::{Source, SourceContents, SourceMacs};
use crate::audit_log::{BoundaryFile, discard_gap};
use crate::clock::ClusterClock;
use crate::config::ReplicaConfig;
use crate::disk::{DiskMac, FileError, OnFile, create_dir, sync_dir};
use crate::log::{LogOwner, LogStore};
use crate::rollback::RollbackDetector;
use crate::snapshot::SnapshotStore;
use crate::state_machine::{AppliedState, ApplyError, BlobIndex, RestoredState};
use crate::types::{Leader, LogId, Membership, PeerNode, RaftId, StoredMembership, Vote};

/// The minimum gap between the old log and the new log. The real gap is random, and up to twice as
/// large. At 10,000 entries per second, a log needs three and a half years to cross the gap.
pub const INDEX_GAP: u64 = 1 << 40;

/// Creates a replica that continues `source`, and returns the new Raft id.
///
/// `summary` must come from [`read`](super::read()) on the same source, and `dir` must be empty or
/// missing. The new files have MACs under `disk_key`. On return, everything is durable except the
/// name of `dir`. The replica lacks the audit entries in [`SourceContents::missing_audit`].
///
/// # Errors
/// After an error, the content of `dir` is unusable.
pub async fn rebuild(
    source: &Source,
    summary: &SourceContents,
    dir: &Path,
    node: PeerNode,
    disk_key: Key,
) -> Result<RaftId, RecoveryError> {
    let raft_id = unused_index_after(summary.keys.state().applied().0);
    create_dir(dir).on(dir)?;
    let files = SourceFiles::open(source)?;
    let mut config = ReplicaConfig::new(dir, "", summary.domain_id, raft_id, node.name.clone());
    let private = Permissions::from_mode(0o700);
    let cache = tempfile::Builder::new().permissions(private).tempdir().on(&std::env::temp_dir())?;
    config.index_dir = cache.path().join("index");
    let mac = Arc::new(DiskMac::with_key(disk_key));
    copy_segments(&files.audit, &config.audit_dir(), summary)?;
    let (snapshots, _) = SnapshotStore::open(&config, mac.clone(), drop)?;
    let applied = replay(&files, summary, &config, &snapshots).await?;
    if applied.history().missing != summary.missing_audit {
        return Err(RecoveryError::Changed);
    }
    let boundaries = applied.audit_log().boundaries();
    BoundaryFile::in_dir(dir).save(&boundaries, mac.key().as_deref())?;
    let leader = Leader { term: summary.term + 1, node_id: raft_id };
    let begins = LogId::new(leader, raft_id);
    let members =
        Membership::new(vec![BTreeSet::from([raft_id])], BTreeMap::from([(raft_id, node)]));
    let members = members.map_err(|error| std::io::Error::other(error.to_string()))?;
    applied.continue_at(begins, StoredMembership::new(Some(begins), members))?;
    snapshots.build(&applied)?;
    drop(applied);
    // A missing file of the rollback detector counts as tampering, so write the file without
    // positions.
    RollbackDetector::open(dir, 0, Arc::default(), mac.clone()).save_unconditionally()?;
    begin_log(&config, begins, Vote::new(leader.term, raft_id), mac).await?;
    sync_dir(dir).on(dir)?;
    Ok(raft_id)
}

/// A log index that was never used. The index also serves as the new Raft id.
fn unused_index_after(index: u64) -> u64 {
    let mut drawn = [0; 8];
    SystemEntropy.fill(&mut drawn);
    index + INDEX_GAP + u64::from_be_bytes(drawn) % INDEX_GAP
}

/// Copies the audit segments unverified. The replay verifies the copies against the chain.
fn copy_segments(from: &Path, to: &Path, summary: &SourceContents) -> Result<(), RecoveryError> {
    create_dir(to).on(to)?;
    let entries = match fs::read_dir(from) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return match summary.snapshot_index.filter(|_| summary.damaged_audit.is_none()) {
                Some(_) => Err(RecoveryError::NoAudit { path: from.to_owned() }),
                None => Ok(()),
            };
        }
        entries => entries.on(from)?,
    };
    for entry in entries {
        let entry = entry.on(from)?;
        if entry.path().extension().is_none_or(|extension| extension != "seg") {
            continue;
        }
        copy_segment(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(sync_dir(to).on(to)?)
}

/// Copies a file only if it begins like a segment. An attacker may have replaced a segment with a
/// link to a secret that this process can read, such as an operator's share file.
fn copy_segment(from: &Path, to: &Path) -> Result<(), FileError> {
    let (source, mut header) = (File::open(from).on(from)?, Vec::new());
    (&source).take(HEADER_LEN as u64).read_to_end(&mut header).on(from)?;
    if parse_header(&header).is_err() {
        return Ok(());
    }
    let mut copy = File::create_new(to).on(to)?;
    std::io::copy(&mut header.as_slice().chain(source), &mut copy).on(to)?;
    copy.sync_all().on(to)
}

/// Applies the source's snapshot and log, and writes the audit log into the new directory.
async fn replay(
    files: &SourceFiles,
    summary: &SourceContents,
    config: &ReplicaConfig,
    snapshots: &SnapshotStore,
) -> Result<AppliedState, RecoveryError> {
    let authenticated = &summary.macs;
    let mut index = BlobIndex::create(&config.index_dir).map_err(ApplyError::from)?;
    let checked = index
        .fill(|store| files.snapshot.as_ref().map(|file| snapshots.check_and_visit(file, store)));
    let (restored, snapshot) = checked.map_err(ApplyError::from)?.transpose()?.unzip();
    let log = files.log()?;
    // An attacker may have changed the source after its authentication.
    if *authenticated != (SourceMacs { snapshot, log: log.as_ref().map(LogStore::log_end) }) {
        return Err(RecoveryError::Changed);
    }
    let mut restored = restored.unwrap_or_else(|| RestoredState::initial(config));
    if let Some(gap) = &summary.damaged_audit {
        restored.audit_gaps = vec![gap.clone()];
        discard_gap(&config.audit_dir(), gap, restored.state.head())?;
    }
    // No entry can be appended to a lost file.
    if restored.audit_gaps.last().is_some_and(|gap| gap.until.head == *restored.state.head()) {
        restored.state.close_segment();
    }
    let last = restored.last_applied;
    let clock = Arc::new(ClusterClock::new(config.wall_clock.clone()));
    // No proposer runs during a recovery.
    let (events, _) = mpsc::unbounded_channel();
    let applied = AppliedState::open(config, restored, index, events, clock, Arc::default())?;
    // Verify the older audit files now. A normal start does so in the background.
    applied.audit_log().verify_all()?;
    if let Some(log) = log {
        let mut pages = LogPages::after(log, last).before(summary.last.index + 1);
        while let Some(entries) = pages.next(files).await? {
            applied.apply(&entries)?;
        }
    }
    for change in &summary.replayed {
        applied.replay(change)?;
    }
    applied.audit_log().sync()?;
    Ok(applied)
}

/// Creates an empty log that continues after the snapshot.
async fn begin_log(
    config: &ReplicaConfig,
    begins: LogId,
    vote: Vote,
    mac: Arc<DiskMac>,
) -> Result<(), RecoveryError> {
    let owner = LogOwner { domain: config.domain_id, raft_id: config.raft_id };
    let mut log = LogStore::open_with(&config.log_dir(), owner, mac)?;
    log.save_vote(&vote).await?;
    log.purge(begins).await?;
    Ok(())
}
