//! Finds, verifies and replaces the current snapshot.
//!
//! A snapshot is written to a `.tmp` file, and becomes current by a rename to `<last log
//! index>-<MAC>.snap`. The MAC uses the node's *disk key*, which is unknown at the start. So `open`
//! verifies only the content, and `is_authentic` checks the MAC later.
//!
//! While the audit log has gaps, the name also refers to the list of the gaps, and the MAC covers
//! the list: see `gaps`.
//!
//! The store keeps the `Fingerprint` (length and SHA-256) of the verified file in memory. Later
//! reads compare with the fingerprint, because an attacker may change the file while the node runs.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_crypto::Key;
use conclave_store::{AuditStart, Restorer};
use parking_lot::{Mutex, MutexGuard};

use super::error::SnapshotError;
use super::file::{Fingerprint, SnapshotReader};
use super::gaps;
use super::staging::StagedEntries;
use crate::audit_log::Gap;
use crate::codec;
use crate::config::ReplicaConfig;
use crate::disk::{
    DiskMac, FileError, OnFile, create_dir, open_file, partial_snapshot_mac, snapshot_mac, sync_dir,
};
use crate::state_machine::{Record, RestoredState};
use crate::types::{Leader, Membership, RaftId, SnapshotMeta};
use crate::work_tracker::{WorkTicket, WorkTracker};

/// openraft's snapshot type.
pub(crate) type Snapshot = openraft::storage::Snapshot<Leader, Membership, SnapshotData>;

/// Largest snapshot that a node receives, in bytes.
pub(crate) const SNAPSHOT_BYTES_MAX: u64 = 16 << 30;

pub(super) const BUILDING: &str = "building.tmp";
pub(super) const RECEIVING: &str = "receiving.tmp";

/// An open snapshot file.
pub(crate) struct SnapshotData {
    pub(super) file: File,
    pub(super) fingerprint: Fingerprint,
    /// `Some` for a received snapshot that waits to be installed.
    pub(super) received: Option<PendingInstall>,
    /// `Some` if the file may be read after a newer snapshot has replaced it.
    pub(super) _reader: Option<WorkTicket>,
}

pub(super) struct PendingInstall {
    pub(super) path: PathBuf,
    pub(super) entries: Vec<StagedEntries>,
}

impl SnapshotData {
    /// Length of the file.
    pub(crate) fn bytes(&self) -> u64 {
        self.fingerprint.bytes
    }

    /// The digest that the file ends in.
    pub(crate) fn sha256(&self) -> [u8; 32] {
        self.fingerprint.sha256
    }

    /// See [`Fingerprint::read_chunks`].
    pub(crate) fn read_chunks(
        self,
        take: impl FnMut(Vec<u8>) -> bool,
    ) -> io::Result<Option<[u8; 32]>> {
        self.fingerprint.read_chunks(&self.file, take)
    }
}

/// The snapshot directory of one replica. At most one snapshot is current.
pub(crate) struct SnapshotStore {
    pub(super) dir: PathBuf,
    domain_id: [u8; 16],
    segment_bytes: u64,
    mac: Arc<DiskMac>,
    current: Mutex<Option<CheckedSnapshot>>,
    /// Held while a snapshot is built or installed.
    working: Mutex<()>,
    pub(super) lacks_space: AtomicBool,
    /// Those who have a snapshot open.
    pub(crate) readers: WorkTracker,
}

/// A snapshot file that was checked.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CheckedSnapshot {
    pub(super) meta: SnapshotMeta,
    pub(super) path: PathBuf,
    pub(super) fingerprint: Fingerprint,
    /// The audit entries that this node lacks.
    pub(super) gaps: Vec<Gap>,
}

impl CheckedSnapshot {
    fn index(&self) -> u64 {
        self.meta.last_log_id.map_or(0, |id| id.index)
    }

    /// The name contains the MAC, so that the file and its MAC appear atomically.
    fn file_name(&self, key: Option<&Key>) -> String {
        let sha256 = &self.fingerprint.sha256;
        let tag = key.map(|key| match self.gaps.is_empty() {
            true => snapshot_mac(key, sha256),
            false => partial_snapshot_mac(key, sha256, &Gap::encode_all(&self.gaps)),
        });
        let tag = tag.map(|tag| format!("-{}", hex::encode(tag))).unwrap_or_default();
        format!("{:016x}{tag}{}.snap", self.index(), gaps::name_suffix(&self.gaps))
    }

    /// Whether the file was written under `key`.
    pub(crate) fn is_authentic(&self, key: &Key) -> bool {
        self.path.file_name().is_some_and(|name| name == self.file_name(Some(key)).as_str())
    }

    fn open(&self, reader: WorkTicket) -> Result<Snapshot, SnapshotError> {
        let file = open_file(&self.path).on(&self.path)?;
        let CheckedSnapshot { meta, fingerprint, .. } = self.clone();
        let snapshot = SnapshotData { file, fingerprint, received: None, _reader: Some(reader) };
        Ok(Snapshot { meta, snapshot })
    }
}

impl SnapshotStore {
    /// Loads and verifies the newest snapshot, whose records `visit` gets.
    pub(crate) fn open(
        config: &ReplicaConfig,
        mac: Arc<DiskMac>,
        visit: impl FnMut(Record),
    ) -> Result<(SnapshotStore, Option<RestoredState>), SnapshotError> {
        let dir = config.snapshot_dir();
        create_dir(&dir).on(&dir)?;
        let store = SnapshotStore {
            dir,
            domain_id: config.domain_id,
            segment_bytes: config.segment_bytes,
            mac,
            current: Mutex::default(),
            working: Mutex::default(),
            lacks_space: AtomicBool::new(false),
            readers: WorkTracker::default(),
        };
        let mut newest: Option<(u64, PathBuf)> = None;
        for entry in fs::read_dir(&store.dir).on(&store.dir)? {
            let path = entry.on(&store.dir)?.path();
            newest = newest.max(index_of(&path).map(|index| (index, path)));
        }
        let Some((_, path)) = newest else { return Ok((store, None)) };
        let (restored, current) = store.check_and_visit(&path, visit)?;
        *store.current() = Some(current);
        Ok((store, Some(restored)))
    }

    /// Removes the unfinished and the older files of an earlier process.
    pub(crate) fn remove_leftovers(&self) -> Result<(), SnapshotError> {
        for entry in fs::read_dir(&self.dir).on(&self.dir)? {
            let path = entry.on(&self.dir)?.path();
            // Remove no other files: an attacker may have replaced the directory with a link.
            if path.extension() == Some("tmp".as_ref()) {
                fs::remove_file(&path).on(&path)?;
            }
        }
        self.remove_others()
    }

    /// Durably removes all snapshots but the current one. Fails if a transfer has left its file.
    pub(crate) fn remove_older_files(&self) -> Result<(), SnapshotError> {
        let _exclusive = self.lock_exclusive();
        self.remove_others()?;
        let received = self.dir.join(RECEIVING);
        if received.try_exists().on(&received)? {
            return Ok(Err(io::Error::other("a transfer has not removed it")).on(&received)?);
        }
        Ok(sync_dir(&self.dir).on(&self.dir)?)
    }

    /// A store without a directory, for reading snapshot files in other places.
    pub(crate) fn detached(config: &ReplicaConfig) -> Self {
        Self {
            dir: PathBuf::new(),
            domain_id: config.domain_id,
            segment_bytes: config.segment_bytes,
            mac: Arc::new(DiskMac::disabled()),
            current: Mutex::default(),
            working: Mutex::default(),
            lacks_space: AtomicBool::new(false),
            readers: WorkTracker::default(),
        }
    }

    /// Opens the current snapshot.
    pub(crate) fn get(&self) -> Result<Option<Snapshot>, SnapshotError> {
        self.current().as_ref().map(|current| current.open(self.readers.begin())).transpose()
    }

    /// The last log index in the current snapshot.
    pub(crate) fn index(&self) -> Option<u64> {
        self.current().as_ref().map(CheckedSnapshot::index)
    }

    /// The size of the current snapshot, or 0.
    pub(crate) fn bytes(&self) -> u64 {
        self.current().as_ref().map_or(0, |current| current.fingerprint.bytes)
    }

    /// Whether the last attempt to build a snapshot has failed for lack of space.
    pub(crate) fn lacks_space(&self) -> bool {
        self.lacks_space.load(Ordering::Relaxed)
    }

    /// Whether there is a snapshot from before `node` became a member.
    pub(crate) fn predates(&self, node: RaftId) -> bool {
        let lacks =
            |it: &CheckedSnapshot| it.meta.last_membership.membership().get_node(&node).is_none();
        self.current().as_ref().is_some_and(lacks)
    }

    /// Whether the current snapshot names gaps of the audit log.
    pub(crate) fn has_gaps(&self) -> bool {
        self.current().as_ref().is_some_and(|current| !current.gaps.is_empty())
    }

    /// Verifies a whole file, and restores the state.
    pub(crate) fn check(
        &self,
        path: &Path,
    ) -> Result<(RestoredState, CheckedSnapshot), SnapshotError> {
        self.check_and_visit(path, drop)
    }

    /// Like [`Self::check`]. The records that `visit` gets are valid only if the check succeeds.
    pub(crate) fn check_and_visit(
        &self,
        path: &Path,
        mut visit: impl FnMut(Record),
    ) -> Result<(RestoredState, CheckedSnapshot), SnapshotError> {
        let refused =
            |source| SnapshotError::Restore { file: path.to_owned(), source: Box::new(source) };
        let mut reader = SnapshotReader::open(path)?;
        let mut restorer = Restorer::with_segment_bytes(self.domain_id, self.segment_bytes);
        let mut audit_start = None;
        while let Some(item) = reader.next_item()? {
            let Some((id, blob)) = restorer.push(item).map_err(refused)? else { continue };
            if id == AuditStart::RECORD {
                audit_start = Some(blob.clone());
            }
            visit((id, blob));
        }
        let audit_start = AuditStart::from_record(&self.domain_id, audit_start.as_deref())
            .map_err(|error| SnapshotError::Blob(Box::new(error)))?;
        let raft = restorer.raft().unwrap_or_default();
        let meta = codec::decode_snapshot_meta(raft)
            .map_err(|source| SnapshotError::Meta { file: path.to_owned(), source })?;
        let state = restorer.finish().map_err(refused)?;
        if meta.last_log_id.is_none_or(|id| id.index != state.applied().0) {
            return Err(SnapshotError::IndexMismatch { file: path.to_owned() });
        }
        let fingerprint = reader.fingerprint();
        let audit_gaps = gaps::read(path)?;
        let (path, gaps) = (path.to_owned(), audit_gaps.clone());
        let current = CheckedSnapshot { meta: meta.clone(), path, fingerprint, gaps };
        let (last_applied, membership) = (meta.last_log_id, meta.last_membership);
        Ok((RestoredState { state, last_applied, membership, audit_start, audit_gaps }, current))
    }

    /// Whether the current snapshot was written under `key`. True without a snapshot.
    pub(crate) fn is_authentic(&self, key: &Key) -> bool {
        self.current().as_ref().is_none_or(|current| current.is_authentic(key))
    }

    /// Durably renames a finished file, and removes the older snapshots. Discards the file instead
    /// if the current snapshot is at least as new.
    pub(super) fn make_current(
        &self,
        temp_path: &Path,
        mut current: CheckedSnapshot,
    ) -> Result<(), SnapshotError> {
        gaps::write(&self.dir, &current.gaps)?;
        let mut slot = self.current();
        if slot.as_ref().is_some_and(|existing| existing.index() >= current.index()) {
            return Ok(fs::remove_file(temp_path).on(temp_path)?);
        }
        current.path = self.dir.join(current.file_name(self.mac.key().as_deref()));
        fs::rename(temp_path, &current.path).on(&current.path)?;
        sync_dir(&self.dir).on(&self.dir)?;
        *slot = Some(current);
        drop(slot);
        self.remove_others()
    }

    /// Durably replaces the gaps that the current snapshot names. The caller must hold
    /// [`Self::lock_exclusive`], and the entries outside `gaps` must be durable.
    pub(super) fn set_gaps(&self, gaps: Vec<Gap>) -> Result<(), SnapshotError> {
        gaps::write(&self.dir, &gaps)?;
        let mut slot = self.current();
        let Some(current) = slot.as_mut() else { return Ok(()) };
        let mut next = CheckedSnapshot { gaps, ..current.clone() };
        next.path = self.dir.join(next.file_name(self.mac.key().as_deref()));
        fs::rename(&current.path, &next.path).on(&next.path)?;
        *current = next;
        drop(slot);
        sync_dir(&self.dir).on(&self.dir)?;
        self.remove_others()
    }

    /// Renames the current snapshot, so that the name has a MAC under the current key.
    pub(crate) fn update_mac(&self) -> Result<(), FileError> {
        let mut current = self.current();
        // A snapshot whose sync has failed is not current, but the next start would load it.
        for entry in fs::read_dir(&self.dir).on(&self.dir)? {
            let path = entry.on(&self.dir)?.path();
            if index_of(&path) > current.as_ref().map(CheckedSnapshot::index) {
                let reason = "this snapshot was not synced; waiting for the next snapshot";
                return Err(io::Error::other(reason)).on(&path);
            }
        }
        let Some(current) = current.as_mut() else { return Ok(()) };
        let path = self.dir.join(current.file_name(self.mac.key().as_deref()));
        fs::rename(&current.path, &path).on(&path)?;
        current.path = path;
        sync_dir(&self.dir).on(&self.dir)
    }

    /// Removes all snapshots and lists of gaps except the current ones. Compares indexes and not
    /// names, because `update_mac` can rename the current snapshot at any time.
    fn remove_others(&self) -> Result<(), SnapshotError> {
        let Some(keep) = self.current().clone() else { return Ok(()) };
        for entry in fs::read_dir(&self.dir).on(&self.dir)? {
            let path = entry.on(&self.dir)?.path();
            if index_of(&path).is_some_and(|index| index != keep.index())
                || gaps::is_other_list(&path, &keep.gaps)
            {
                fs::remove_file(&path).on(&path)?;
            }
        }
        Ok(())
    }

    pub(crate) fn lock_exclusive(&self) -> MutexGuard<'_, ()> {
        self.working.lock()
    }

    pub(super) fn current(&self) -> MutexGuard<'_, Option<CheckedSnapshot>> {
        self.current.lock()
    }
}

/// The last log index in the name of a snapshot file. `None` for other files.
pub(crate) fn index_of(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    let name = name.strip_suffix(".snap")?;
    u64::from_str_radix(name.split_once('-').map_or(name, |(index, _)| index), 16).ok()
}
