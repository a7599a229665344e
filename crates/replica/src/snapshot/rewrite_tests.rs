//! A rewrite of the blob index races with writes, with a frozen state and with a received snapshot.
//! A map is the model. The seed chooses the writes, and the threads choose the order.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::{fs, thread};

use conclave_crypto::{Entropy, SeededEntropy};
use conclave_seeds::Seeds;
use conclave_store::{Kind, RecordId, View};

use super::store::SnapshotStore;
use crate::disk::DiskMac;
use crate::state_machine::tests::Fixture;

const RECORDS: u64 = 48;
/// Each blob is this prefix and a serial number of six digits.
const PREFIX: &str = "blob-";
const BLOB_BYTES: usize = PREFIX.len() + 6;
const WRITES_MAX: usize = 2_000;

#[derive(Clone, Copy, Debug)]
enum Rival {
    Writes,
    FrozenState,
    ReceivedSnapshot,
}

#[test]
fn a_rewrite_keeps_each_record_and_no_file_keeps_an_older_blob() {
    for seed in Seeds::from_env(0..4).iter() {
        let mut run = Run::new(seed);
        // The later rewrites begin with a pack from a rewrite, and with one from a snapshot.
        for rival in [Rival::Writes, Rival::FrozenState, Rival::ReceivedSnapshot, Rival::Writes] {
            (0..RECORDS).for_each(|_| run.write());
            run.rewrite_beside(rival);
        }
    }
}

struct Run {
    seed: u64,
    random: SeededEntropy,
    snapshots: SnapshotStore,
    fixture: Fixture,
    model: BTreeMap<u64, String>,
    /// The blobs that were deleted or replaced.
    gone: BTreeSet<String>,
    serial: u32,
}

impl Run {
    fn new(seed: u64) -> Self {
        let fixture = Fixture::new();
        let (snapshots, _) =
            SnapshotStore::open(&fixture.config, Arc::new(DiskMac::disabled()), drop).unwrap();
        Self {
            seed,
            random: SeededEntropy::from_number(seed),
            snapshots,
            fixture,
            model: BTreeMap::new(),
            gone: BTreeSet::new(),
            serial: 0,
        }
    }

    /// Writes or deletes a random record, and reads it and another one.
    fn write(&mut self) {
        let mut bytes = [0; 3];
        self.random.fill(&mut bytes);
        let [id, other, choice] = bytes.map(|byte| u64::from(byte) % RECORDS);
        let old = self.model.remove(&id);
        if old.is_none() || choice < RECORDS / 2 {
            self.serial += 1;
            self.model.insert(id, format!("{PREFIX}{:06}", self.serial));
        }
        self.gone.extend(old);
        self.fixture.write(&[(id, self.model.get(&id).map(String::as_str))]);
        self.assert_record(id);
        self.assert_record(other);
    }

    fn assert_record(&self, id: u64) {
        let blob = self.fixture.applied.view().blob(&record(id)).unwrap();
        let expected = self.model.get(&id).map(String::as_bytes);
        assert_eq!(blob.as_deref(), expected, "seed {}, record {id}", self.seed);
    }

    fn rewrite_beside(&mut self, rival: Rival) {
        let applied = self.fixture.applied.clone();
        let before = self.model.clone();
        let gone = self.gone.clone();
        let frozen = matches!(rival, Rival::FrozenState).then(|| applied.freeze());
        let assert_frozen = || {
            let Some(frozen) = &frozen else { return };
            for (id, blob) in &before {
                assert_eq!(frozen.blob(&record(*id)).unwrap(), blob.as_bytes());
            }
        };
        thread::scope(|scope| {
            let rewrite = scope.spawn(|| applied.rewrite_index().unwrap());
            self.write();
            if matches!(rival, Rival::ReceivedSnapshot) {
                self.install_own_snapshot();
            }
            for _ in (0..WRITES_MAX).take_while(|_| !rewrite.is_finished()) {
                self.write();
                assert_frozen();
            }
        });
        applied.remove_index_leftovers().unwrap();
        assert_frozen();
        (0..RECORDS).for_each(|id| self.assert_record(id));

        let mut found = BTreeSet::new();
        collect_blobs(&self.fixture.config.index_dir, &mut found);
        let context = format!("seed {}, {rival:?}", self.seed);
        assert_eq!(&found & &gone, BTreeSet::new(), "{context}");
        for blob in before.values().filter(|blob| !self.gone.contains(*blob)) {
            assert!(found.contains(blob), "{context}: the search misses {blob}");
        }
        let files = fs::read_dir(&self.fixture.config.index_dir).unwrap().count();
        assert_eq!(files, 2, "{context}: a pack and a database");
    }

    fn install_own_snapshot(&self) {
        let Self { snapshots, fixture, .. } = self;
        snapshots.build(&fixture.applied).unwrap();
        let sent = fs::read(&snapshots.current().as_ref().unwrap().path).unwrap();
        let mut incoming = snapshots.receive().unwrap();
        incoming.write(&sent).unwrap();
        let received = snapshots.finish_receive(incoming).unwrap();
        let end = &received.chain_end;
        let entries = snapshots.stage_entries(end.clone(), end.clone()).unwrap();
        let received = received.with_entries(vec![entries.finish().unwrap()]).unwrap();
        snapshots.install(&fixture.applied, received.snapshot).unwrap();
    }
}

fn record(id: u64) -> RecordId {
    RecordId::numbered(Kind::Key, id)
}

/// sled may remove a file of its own meanwhile.
fn collect_blobs(path: &Path, found: &mut BTreeSet<String>) {
    if let Ok(entries) = fs::read_dir(path) {
        entries.flatten().for_each(|entry| collect_blobs(&entry.path(), found));
    } else if let Ok(file) = fs::read(path) {
        let blobs = file.windows(BLOB_BYTES).filter(|it| it.starts_with(PREFIX.as_bytes()));
        found.extend(blobs.map(|blob| String::from_utf8_lossy(blob).into_owned()));
    }
}
