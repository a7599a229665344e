//! Remembers the disk positions of the other members.
//!
//! Raft messages carry the sender's disk position. The detector keeps the highest position of each
//! member, also in a small file, because all nodes may lose power together. A starting node asks
//! for its recorded position. Messages with a lower position are refused even if the sender has not
//! asked.
//!
//! The file is written at most once per second. So a rollback by less than a second goes undetected
//! if all other nodes lose their memory at the same time.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use conclave_crypto::Key;
use conclave_proto::raft as proto;
use prost::Message;

use super::position::{Durable, Held};
use crate::disk::{DiskMac, FileError, OnFile, create_file, sync_dir, witness_tag};
use crate::types::RaftId;

/// The limit for remembered Raft ids. A domain has fewer members, but ids are never reused.
const SEEN_MAX: usize = 1024;
/// Largest file that is read.
const FILE_BYTES_MAX: u64 = 1 << 20;
const FILE: &str = "witness";
const UNNAMED: &str = "witness.tmp";

/// The disk positions of this node and its peers.
pub(crate) struct Witness {
    /// A random number that identifies the current run of this node.
    start: u64,
    own: Arc<Durable>,
    dir: PathBuf,
    mac: Arc<DiskMac>,
    /// The content and the MAC of the file at the start. A second read could return another file.
    loaded: Option<(Vec<u8>, Bytes)>,
    seen: Mutex<Seen>,
    /// Held while the file is written.
    writing: Mutex<()>,
}

#[derive(Default)]
struct Seen {
    of: BTreeMap<RaftId, Sighting>,
    is_saved: bool,
}

/// The highest disk positions of one member.
#[derive(Clone, Copy, Default)]
struct Sighting {
    /// The member's latest run. `current` is the highest position in this run.
    start: u64,
    held: Held,
    /// The highest position in all earlier runs.
    before: Held,
}

impl Sighting {
    fn before(self, start: u64) -> Held {
        if self.start == start { self.before } else { self.before.max(self.held) }
    }
}

/// A member has reported a lower disk position than in an earlier run.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the disk of Raft id {raft_id} was rolled back from {before} to {now}")]
pub(crate) struct WentBack {
    raft_id: RaftId,
    now: Held,
    before: Held,
}

impl Witness {
    /// Loads the file of an earlier run. An unreadable file counts as missing: the positions are
    /// known to other nodes too, or were lost in the power failure.
    pub(crate) fn open(dir: &Path, start: u64, own: Arc<Durable>, mac: Arc<DiskMac>) -> Self {
        let path = dir.join(FILE);
        let mut seen = Seen { is_saved: true, ..Seen::default() };
        let mut loaded = None;
        let fits = std::fs::metadata(&path).is_ok_and(|meta| meta.len() <= FILE_BYTES_MAX);
        if fits && let Ok(bytes) = std::fs::read(&path) {
            match decode(&bytes) {
                Some((of, code)) => {
                    loaded = Some((encode_seen(&of), code));
                    seen.of = of;
                }
                None => tracing::warn!(
                    file = %path.display(),
                    "the rollback detector's file is damaged: starting without peer positions"
                ),
            }
        }
        let (seen, writing) = (Mutex::new(seen), Mutex::default());
        Self { start, own, dir: dir.to_owned(), mac, loaded, seen, writing }
    }

    /// Whether this node wrote the loaded file under `key`. A missing file fails: an attacker may have deleted the file.
    pub(crate) fn is_under(&self, key: &Key) -> bool {
        self.loaded.as_ref().is_some_and(|(seen, code)| witness_tag(key, seen)[..] == *code)
    }

    /// Whether no position is recorded.
    pub(crate) fn is_empty(&self) -> bool {
        self.seen().of.is_empty()
    }

    /// Forgets all positions, because a compromised member may have reported false positions.
    pub(crate) fn forget(&self) {
        *self.seen() = Seen::default();
    }

    pub(crate) fn start(&self) -> u64 {
        self.start
    }

    /// The position of the local disk, for outgoing messages.
    pub(crate) fn own(&self) -> proto::Held {
        self.own.get().to_proto(self.start)
    }

    /// Records the position that `raft_id` has reported, if any. Fails on a rollback.
    pub(crate) fn hear(&self, raft_id: RaftId, said: Option<&proto::Held>) -> Result<(), WentBack> {
        let Some(said) = said else { return Ok(()) };
        let (start, now) = (said.start, Held::from_proto(said));
        let mut seen = self.seen();
        if seen.of.len() >= SEEN_MAX && !seen.of.contains_key(&raft_id) {
            return Ok(());
        }
        let known = seen.of.get(&raft_id).copied().unwrap_or_default();
        let before = known.before(start);
        if now < before {
            return Err(WentBack { raft_id, now, before });
        }
        let held = if known.start == start { known.held.max(now) } else { now };
        if (known.start, known.held) != (start, held) {
            seen.of.insert(raft_id, Sighting { start, held, before });
            seen.is_saved = false;
        }
        Ok(())
    }

    /// The highest position of `raft_id` before the run `run_id`.
    pub(crate) fn before(&self, raft_id: RaftId, start: u64) -> Option<Held> {
        self.seen().of.get(&raft_id).map(|known| known.before(start))
    }

    /// Writes the file if a position has changed and writes are allowed.
    pub(crate) fn save(&self) -> Result<(), FileError> {
        match self.seen().is_saved || self.mac.is_awaited() {
            true => Ok(()),
            false => self.save_all(),
        }
    }

    /// Writes the file, with a MAC under the current key.
    pub(crate) fn save_all(&self) -> Result<(), FileError> {
        let _alone = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let bytes = {
            let mut seen = self.seen();
            seen.is_saved = true;
            encode(&seen.of, self.mac.key().as_deref())
        };
        let written = self.write(&bytes);
        if written.is_err() {
            self.seen().is_saved = false;
        }
        written
    }

    fn write(&self, bytes: &[u8]) -> Result<(), FileError> {
        let (unnamed, path) = (self.dir.join(UNNAMED), self.dir.join(FILE));
        let mut file = create_file(&unnamed).on(&unnamed)?;
        file.write_all(bytes).on(&unnamed)?;
        file.sync_all().on(&unnamed)?;
        std::fs::rename(&unnamed, &path).on(&path)?;
        sync_dir(&self.dir).on(&self.dir)
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        // No code panics under the lock, and the map is consistent at every point.
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The bytes that the MAC covers.
fn encode_seen(of: &BTreeMap<RaftId, Sighting>) -> Vec<u8> {
    to_proto(of).encode_to_vec()
}

fn encode(of: &BTreeMap<RaftId, Sighting>, key: Option<&Key>) -> Vec<u8> {
    let code = key.map(|key| witness_tag(key, &encode_seen(of)));
    let code = code.map(Bytes::from_owner).unwrap_or_default();
    let bytes = proto::SeenFile { code, ..to_proto(of) }.encode_to_vec();
    [crc32c::crc32c(&bytes).to_be_bytes().as_slice(), &bytes].concat()
}

fn to_proto(of: &BTreeMap<RaftId, Sighting>) -> proto::SeenFile {
    let seen = of.iter().map(|(raft_id, sighting)| proto::Seen {
        raft_id: *raft_id,
        held: Some(sighting.held.to_proto(sighting.start)),
        before: Some(sighting.before.to_proto(0)),
    });
    proto::SeenFile { seen: seen.collect(), code: Bytes::new() }
}

/// Returns the positions and the MAC.
fn decode(bytes: &[u8]) -> Option<(BTreeMap<RaftId, Sighting>, Bytes)> {
    let (crc, bytes) = bytes.split_first_chunk::<4>()?;
    if crc32c::crc32c(bytes).to_be_bytes() != *crc {
        return None;
    }
    let file = proto::SeenFile::decode(bytes).ok()?;
    let sighting = |seen: proto::Seen| {
        let (held, before) = (seen.held?, seen.before?);
        let (start, held) = (held.start, Held::from_proto(&held));
        Some((seen.raft_id, Sighting { start, held, before: Held::from_proto(&before) }))
    };
    let of = file.seen.into_iter().take(SEEN_MAX).map(sighting).collect::<Option<_>>()?;
    Some((of, file.code))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(dir: &Path) -> Witness {
        Witness::open(dir, 1, Arc::default(), Arc::new(DiskMac::without()))
    }

    fn held(term: u64, index: u64, start: u64) -> proto::Held {
        proto::Held { term, leader: 1, committed: true, index, start }
    }

    #[test]
    fn less_than_before_a_start_is_refused_and_less_within_one_is_only_late() {
        let dir = tempfile::tempdir().unwrap();
        let witness = open(dir.path());
        assert!(witness.hear(7, None).is_ok());
        assert_eq!(witness.before(7, 1), None);
        witness.hear(7, Some(&held(3, 100, 1))).unwrap();
        // Messages overtake each other.
        witness.hear(7, Some(&held(3, 90, 1))).unwrap();
        let most = Held::from_proto(&held(3, 100, 0));
        assert_eq!(witness.before(7, 1), Some(Held::default()));
        assert_eq!(witness.before(7, 2), Some(most));

        assert!(witness.hear(7, Some(&held(3, 99, 2))).is_err());
        assert!(witness.hear(7, Some(&held(2, 500, 2))).is_err());
        witness.save().unwrap();

        // The positions survive a restart of the detector.
        let witness = open(dir.path());
        assert!(witness.hear(7, Some(&held(3, 99, 2))).is_err());
        witness.hear(7, Some(&held(4, 0, 2))).unwrap();
        witness.hear(7, Some(&held(4, 101, 2))).unwrap();
        assert_eq!(witness.before(7, 2), Some(most));
        assert_eq!(witness.before(7, 3), Some(Held::from_proto(&held(4, 101, 0))));
    }

    #[test]
    fn a_file_that_returns_after_the_start_proves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let key = || Key::from_array(Box::new([3; 32]));
        let loaded_nothing = open(dir.path());
        let mac = Arc::new(DiskMac::known(key()));
        Witness::open(dir.path(), 1, Arc::default(), mac).save_all().unwrap();
        assert!(open(dir.path()).is_under(&key()));
        assert!(!loaded_nothing.is_under(&key()));
    }

    #[test]
    fn a_damaged_file_is_as_good_as_none() {
        let dir = tempfile::tempdir().unwrap();
        let witness = open(dir.path());
        witness.hear(7, Some(&held(3, 100, 1))).unwrap();
        witness.save().unwrap();
        let path = dir.path().join(FILE);
        let bytes = std::fs::read(&path).unwrap();
        for place in 0..bytes.len() {
            let mut bytes = bytes.clone();
            bytes[place] ^= 0x10;
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(open(dir.path()).before(7, 2), None);
        }
    }
}
