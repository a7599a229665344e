//! Detects a member whose disk was rolled back.
//!
//! Example: a node acknowledges entry 100, and is then restored from a disk image that ends at
//! entry 90. If the node voted again, a leader without entry 100 could win, and a committed write
//! would be lost.
//!
//! A *disk position* is the pair (durable vote, index of the last entry from that vote's leader).
//! As in openraft, a vote is (term, leader, whether the leader is established).
//! On a healthy disk the position only grows. Raft never lowers a vote, and a leader never removes
//! its own entries. A log is truncated only for a newer leader, and the higher vote then outweighs
//! the lower index: (term 4, no entry yet) is above (term 3, entry 100).
//!
//! A *run* is one lifetime of a node's process, named by a random `boot_id`.
//!
//! 1. Raft messages carry the sender's disk position. `record` keeps the highest position of each
//!    member, and refuses a position below a position from another run of the sender. Positions
//!    within one run are not compared, because messages can overtake each other. A straggler from
//!    a dead run can be refused too, which does no harm.
//! 2. A starting node asks the other voters what they have recorded about it, and stops if its
//!    disk is behind. The voters answer from `highest_in_other_runs`. The node waits only a limited
//!    time for a silent voter, and keeps asking this voter afterwards.
//! 3. `save` writes the positions to a small file once per second, because all nodes may lose power
//!    together. So a rollback by less than a second goes undetected if all other nodes lose their
//!    memory at the same time.
//! 4. A node that has found its own rollback notes that in the same file, under its own Raft id. Its
//!    next run may not reach the voter that knew, or may have a higher position from a later term.
//!
//! An attacker who rolls back a disk could also edit the files of the other nodes. So the file has
//! a MAC, and a node refuses its whole disk if the MAC is wrong.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use conclave_crypto::Key;
use conclave_proto::raft as proto;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;

use super::position::{DiskPosition, DurablePosition};
use crate::disk::{DiskMac, FileError, OnFile, peer_positions_mac, replace_file, sync_dir};
use crate::types::RaftId;

/// The limit for remembered Raft ids. A domain has fewer members, but ids are never reused.
const PEERS_MAX: usize = 1024;
/// Largest file that is read.
const FILE_BYTES_MAX: u64 = 1 << 20;
const FILE: &str = "peer-positions";
const TEMP_FILE: &str = "peer-positions.tmp";

/// The disk positions of this node and its peers.
pub(crate) struct RollbackDetector {
    /// A random number that identifies the current run of this node.
    boot_id: u64,
    own_position: Arc<DurablePosition>,
    dir: PathBuf,
    mac: Arc<DiskMac>,
    /// The content and the MAC of the file at the start. Kept for `is_authentic`, because an
    /// attacker could swap the file between two reads.
    loaded: Option<(Vec<u8>, Bytes)>,
    seen: Mutex<PeerPositions>,
    /// Held while the file is written.
    writing: Mutex<()>,
}

#[derive(Default)]
struct PeerPositions {
    by_id: BTreeMap<RaftId, PeerPosition>,
    is_saved: bool,
}

/// The highest disk positions of one member.
#[derive(Clone, Copy, Default)]
struct PeerPosition {
    /// The member's latest run. `current` is the highest position in this run.
    boot_id: u64,
    current: DiskPosition,
    /// The highest position in all earlier runs.
    before: DiskPosition,
}

impl PeerPosition {
    /// The highest position in all runs other than the run `boot_id`.
    fn highest_in_other_runs(self, boot_id: u64) -> DiskPosition {
        if self.boot_id == boot_id { self.before } else { self.before.max(self.current) }
    }
}

/// A member has reported a lower disk position than in an earlier run.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the disk of Raft id {raft_id} was rolled back from {before} to {now}")]
pub(crate) struct DiskRolledBack {
    raft_id: RaftId,
    now: DiskPosition,
    before: DiskPosition,
}

impl RollbackDetector {
    /// Loads the file of an earlier run. If the file is missing or unreadable, the detector starts
    /// empty, and [`Self::is_authentic`] returns `false`.
    pub(crate) fn open(
        dir: &Path,
        boot_id: u64,
        own_position: Arc<DurablePosition>,
        mac: Arc<DiskMac>,
    ) -> Self {
        let path = dir.join(FILE);
        let mut seen = PeerPositions { is_saved: true, ..PeerPositions::default() };
        let mut loaded = None;
        let fits = std::fs::metadata(&path).is_ok_and(|meta| meta.len() <= FILE_BYTES_MAX);
        if fits && let Ok(bytes) = std::fs::read(&path) {
            match decode(&bytes) {
                Some((by_id, tag)) => {
                    loaded = Some((encode_positions(&by_id), tag));
                    seen.by_id = by_id;
                }
                None => tracing::warn!(
                    file = %path.display(),
                    "the rollback detector's file is damaged: this disk cannot be authenticated"
                ),
            }
        }
        let (seen, writing) = (Mutex::new(seen), Mutex::default());
        Self { boot_id, own_position, dir: dir.to_owned(), mac, loaded, seen, writing }
    }

    /// Whether this node wrote the loaded file under `key`. A missing file fails: an attacker may
    /// have deleted the file. A sealed node learns the key only after `open` has loaded the file.
    pub(crate) fn is_authentic(&self, key: &Key) -> bool {
        self.loaded.as_ref().is_some_and(|(seen, tag)| peer_positions_mac(key, seen)[..] == *tag)
    }

    /// Whether no position is recorded.
    pub(crate) fn is_empty(&self) -> bool {
        self.seen().by_id.is_empty()
    }

    /// Forgets all positions, after the removal of a compromised member or a recovery. Such a member
    /// may have reported false positions.
    pub(crate) fn forget(&self) {
        *self.seen() = PeerPositions::default();
    }

    pub(crate) fn boot_id(&self) -> u64 {
        self.boot_id
    }

    /// The position of the local disk, for outgoing messages.
    pub(crate) fn own_position(&self) -> proto::DiskPosition {
        self.own_position.get().to_proto(self.boot_id)
    }

    /// Records the position that `raft_id` has reported, if any. Fails on a rollback.
    pub(crate) fn record(
        &self,
        raft_id: RaftId,
        reported: Option<&proto::DiskPosition>,
    ) -> Result<(), DiskRolledBack> {
        let Some(reported) = reported else { return Ok(()) };
        let (boot_id, now) = (reported.boot_id, DiskPosition::from_proto(reported));
        let mut seen = self.seen();
        // The limit bounds the file, and is far above the number of members.
        if seen.by_id.len() >= PEERS_MAX && !seen.by_id.contains_key(&raft_id) {
            return Ok(());
        }
        let known = seen.by_id.get(&raft_id).copied().unwrap_or_default();
        let before = known.highest_in_other_runs(boot_id);
        if now < before {
            return Err(DiskRolledBack { raft_id, now, before });
        }
        let current = if known.boot_id == boot_id { known.current.max(now) } else { now };
        if (known.boot_id, known.current) != (boot_id, current) {
            seen.by_id.insert(raft_id, PeerPosition { boot_id, current, before });
            seen.is_saved = false;
        }
        Ok(())
    }

    /// The highest position of `raft_id` in all runs other than the run `boot_id`.
    pub(crate) fn highest_in_other_runs(
        &self,
        raft_id: RaftId,
        boot_id: u64,
    ) -> Option<DiskPosition> {
        self.seen().by_id.get(&raft_id).map(|known| known.highest_in_other_runs(boot_id))
    }

    /// Notes that this node's disk was rolled back from the position `seen`.
    pub(crate) fn record_own_rollback(&self, own_id: RaftId, seen: DiskPosition) {
        let mut positions = self.seen();
        positions.by_id.insert(own_id, PeerPosition { current: seen, ..PeerPosition::default() });
        positions.is_saved = false;
    }

    /// The position that this node's disk was rolled back from, if any run has found a rollback.
    pub(crate) fn own_rollback(&self, own_id: RaftId) -> Option<DiskPosition> {
        self.seen().by_id.get(&own_id).map(|known| known.current)
    }

    /// Writes the file if a position has changed. Does nothing while a sealed node lacks the MAC key.
    pub(crate) fn save(&self) -> Result<(), FileError> {
        let is_saved = self.seen().is_saved;
        if is_saved || self.mac.is_pending() { Ok(()) } else { self.save_unconditionally() }
    }

    /// Writes the file, with a MAC under the current key.
    pub(crate) fn save_unconditionally(&self) -> Result<(), FileError> {
        let _exclusive = self.writing.lock();
        let bytes = {
            let mut seen = self.seen();
            seen.is_saved = true;
            encode(&seen.by_id, self.mac.key().as_deref())
        };
        let written = self.write(&bytes);
        if written.is_err() {
            self.seen().is_saved = false;
        }
        written
    }

    fn write(&self, bytes: &[u8]) -> Result<(), FileError> {
        replace_file(&self.dir.join(FILE), &self.dir.join(TEMP_FILE), bytes)?;
        sync_dir(&self.dir).on(&self.dir)
    }

    fn seen(&self) -> MutexGuard<'_, PeerPositions> {
        // No code panics under the lock, and the map is consistent at every point.
        self.seen.lock()
    }
}

/// The bytes that the MAC covers.
fn encode_positions(by_id: &BTreeMap<RaftId, PeerPosition>) -> Vec<u8> {
    to_proto(by_id).encode_to_vec()
}

fn encode(by_id: &BTreeMap<RaftId, PeerPosition>, key: Option<&Key>) -> Vec<u8> {
    let mac = key.map(|key| peer_positions_mac(key, &encode_positions(by_id)));
    let mac = mac.map(Bytes::from_owner).unwrap_or_default();
    let bytes = proto::PeerPositionFile { mac, ..to_proto(by_id) }.encode_to_vec();
    [crc32c::crc32c(&bytes).to_be_bytes().as_slice(), &bytes].concat()
}

fn to_proto(by_id: &BTreeMap<RaftId, PeerPosition>) -> proto::PeerPositionFile {
    let seen = by_id.iter().map(|(raft_id, peer)| proto::PeerPosition {
        raft_id: *raft_id,
        position: Some(peer.current.to_proto(peer.boot_id)),
        earlier_position: Some(peer.before.to_proto(0)),
    });
    proto::PeerPositionFile { peers: seen.collect(), mac: Bytes::new() }
}

/// Returns the positions and the MAC.
fn decode(bytes: &[u8]) -> Option<(BTreeMap<RaftId, PeerPosition>, Bytes)> {
    let (crc, bytes) = bytes.split_first_chunk::<4>()?;
    if crc32c::crc32c(bytes).to_be_bytes() != *crc {
        return None;
    }
    let file = proto::PeerPositionFile::decode(bytes).ok()?;
    let peer = |seen: proto::PeerPosition| {
        let (current, before) = (seen.position?, seen.earlier_position?);
        let (boot_id, current) = (current.boot_id, DiskPosition::from_proto(&current));
        Some((
            seen.raft_id,
            PeerPosition { boot_id, current, before: DiskPosition::from_proto(&before) },
        ))
    };
    let by_id = file.peers.into_iter().take(PEERS_MAX).map(peer).collect::<Option<_>>()?;
    Some((by_id, file.mac))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(dir: &Path) -> RollbackDetector {
        RollbackDetector::open(dir, 1, Arc::default(), Arc::new(DiskMac::disabled()))
    }

    fn position(term: u64, index: u64, boot_id: u64) -> proto::DiskPosition {
        proto::DiskPosition { term, leader: 1, committed: true, index, boot_id }
    }

    #[test]
    fn a_lower_position_is_a_rollback_only_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let detector = open(dir.path());
        assert!(detector.record(7, None).is_ok());
        assert_eq!(detector.highest_in_other_runs(7, 1), None);
        detector.record(7, Some(&position(3, 100, 1))).unwrap();
        // Messages overtake each other.
        detector.record(7, Some(&position(3, 90, 1))).unwrap();
        let most = DiskPosition::from_proto(&position(3, 100, 0));
        assert_eq!(detector.highest_in_other_runs(7, 1), Some(DiskPosition::default()));
        assert_eq!(detector.highest_in_other_runs(7, 2), Some(most));

        assert!(detector.record(7, Some(&position(3, 99, 2))).is_err());
        assert!(detector.record(7, Some(&position(2, 500, 2))).is_err());
        detector.save().unwrap();

        // The positions survive a restart of the detector.
        let detector = open(dir.path());
        assert!(detector.record(7, Some(&position(3, 99, 2))).is_err());
        detector.record(7, Some(&position(4, 0, 2))).unwrap();
        detector.record(7, Some(&position(4, 101, 2))).unwrap();
        assert_eq!(detector.highest_in_other_runs(7, 2), Some(most));
        assert_eq!(
            detector.highest_in_other_runs(7, 3),
            Some(DiskPosition::from_proto(&position(4, 101, 0)))
        );
    }

    #[test]
    fn a_file_that_returns_after_the_start_proves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let key = || Key::from_array(Box::new([3; 32]));
        let loaded_nothing = open(dir.path());
        let mac = Arc::new(DiskMac::with_key(key()));
        RollbackDetector::open(dir.path(), 1, Arc::default(), mac).save_unconditionally().unwrap();
        assert!(open(dir.path()).is_authentic(&key()));
        assert!(!loaded_nothing.is_authentic(&key()));
    }

    #[test]
    fn a_damaged_file_is_treated_like_a_missing_file() {
        let dir = tempfile::tempdir().unwrap();
        let detector = open(dir.path());
        detector.record(7, Some(&position(3, 100, 1))).unwrap();
        detector.save().unwrap();
        let path = dir.path().join(FILE);
        let bytes = std::fs::read(&path).unwrap();
        for place in 0..bytes.len() {
            let mut bytes = bytes.clone();
            bytes[place] ^= 0x10;
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(open(dir.path()).highest_in_other_runs(7, 2), None);
        }
    }
}
