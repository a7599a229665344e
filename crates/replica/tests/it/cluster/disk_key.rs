//! Failed writes during a switch of the disk key never make a node take its disk for a forgery.
//!
//! The test plays the server's part. Each rekey stores a share file with a new key and the current
//! one. Once the older share file is deleted, the node switches, and then drops the previous key.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use conclave_crypto::{Key, SystemEntropy, hmac_sha256};
use conclave_replica::Replica;
use futures::future::join_all;

use crate::common::disk::Syncs;
use crate::common::{Cluster, eventually};

/// The write that fails.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    /// The snapshot cannot get its name under the new key.
    Snapshot,
    PeerPositions,
    /// A node with a failed log stops, so this is also a crash.
    Log,
    ShareFile,
}

const FAULTS: [Fault; 5] =
    [Fault::None, Fault::Snapshot, Fault::PeerPositions, Fault::Log, Fault::ShareFile];

/// What follows an attempt to switch.
#[derive(Clone, Copy, Debug)]
enum Sequel {
    Nothing,
    /// The log gets a MAC under the key in use, as from any request.
    Entry,
    Restart,
    EntryAndRestart,
    /// The node restarts once it has stored its next share, and before it switches again.
    RestartAfterRekey,
}

const SEQUELS: [Sequel; 5] = [
    Sequel::Nothing,
    Sequel::Entry,
    Sequel::Restart,
    Sequel::EntryAndRestart,
    Sequel::RestartAfterRekey,
];

struct Node {
    cluster: Cluster,
    /// The keys in the only share file, the newest first.
    keys: Vec<Key>,
    history: String,
}

impl Node {
    /// A node with a snapshot and a log, which builds no further snapshot.
    async fn new() -> Self {
        let mut cluster = Cluster::empty(|config| config.starts_sealed = true);
        let snapshot_every = std::mem::replace(&mut cluster.snapshot_every, 10);
        cluster.start(1).await;
        let (replica, key) = (cluster.node(1), Key::generate(&mut SystemEntropy));
        replica.set_disk_key(key.duplicate()).unwrap();
        replica.set_participating(true);
        replica.initialize(BTreeMap::from([(1, cluster.peer(1))])).await.unwrap();
        for number in 0..12 {
            cluster.commit(1, number).await;
        }
        eventually("a snapshot", async || replica.status().snapshot_index).await;
        cluster.snapshot_every = snapshot_every;
        let mut node = Self { cluster, keys: vec![key], history: String::new() };
        node.restart().await;
        node
    }

    fn replica(&self) -> &Replica {
        self.cluster.node(1)
    }

    /// Returns whether the node has stored its share.
    async fn rekey(&mut self, fault: Fault) -> bool {
        let obstacle = self.inject(fault).await;
        let settled = self.replica().settle_disk_key().await;
        let current = settled.ok().filter(|_| fault != Fault::ShareFile);
        if let Some(current) = &current {
            self.keys = vec![Key::generate(&mut SystemEntropy), current.duplicate()];
        }
        self.heal(fault, obstacle).await;
        current.is_some()
    }

    async fn switch(&mut self, fault: Fault) {
        let obstacle = self.inject(fault).await;
        let replica = self.replica();
        if replica.set_disk_key(self.keys[0].duplicate()).is_ok()
            && replica.settle_disk_key().await.is_ok()
            && fault != Fault::ShareFile
        {
            self.keys.truncate(1);
        }
        self.heal(fault, obstacle).await;
    }

    async fn go_on(&mut self, sequel: Sequel) {
        if matches!(sequel, Sequel::Entry | Sequel::EntryAndRestart) {
            self.replica().write_mac().await.unwrap();
        }
        if matches!(sequel, Sequel::Restart | Sequel::EntryAndRestart) {
            self.restart().await;
        }
    }

    async fn restart(&mut self) {
        // A shutdown saves this file, but a crash does not.
        let obstacle = self.inject(Fault::PeerPositions).await.unwrap();
        self.cluster.crash(1).await;
        fs::remove_dir(obstacle).unwrap();
        self.cluster.start(1).await;
        let key = self.replica().authenticate_disk(self.keys.iter().map(Key::duplicate).collect());
        let key = key.unwrap_or_else(|| panic!("the disk looks forged after {}", self.history));
        self.replica().set_disk_key(key).unwrap();
    }

    /// Returns the directory that it has put in the way of a file.
    async fn inject(&self, fault: Fault) -> Option<PathBuf> {
        match fault {
            Fault::None | Fault::ShareFile => None,
            Fault::Log => {
                self.cluster.disks[&1].set(Syncs::AreLost);
                None
            }
            Fault::PeerPositions => {
                let path = self.cluster.data_dir(1).join("peer-positions.tmp");
                eventually("no save is under way", async || fs::create_dir(&path).ok()).await;
                Some(path)
            }
            Fault::Snapshot => {
                // The snapshot may have its new name already.
                let path = self.snapshot_path(&self.keys[0]);
                fs::create_dir(&path).ok().map(|()| path)
            }
        }
    }

    async fn heal(&mut self, fault: Fault, obstacle: Option<PathBuf>) {
        obstacle.into_iter().for_each(|path| fs::remove_dir(path).unwrap());
        if fault == Fault::Log {
            self.restart().await;
        }
    }

    fn snapshot_path(&self, key: &Key) -> PathBuf {
        let dir = self.cluster.data_dir(1).join("snapshot");
        let mut paths = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
        let path = paths.find(|path| path.extension() == Some("snap".as_ref())).unwrap();
        let bytes = fs::read(path).unwrap();
        let mac = hmac_sha256(key, &[b"conclave/snapshot/v1", &bytes[bytes.len() - 32..]]);
        let index = self.replica().status().snapshot_index.unwrap();
        dir.join(format!("{index:016x}-{}.snap", hex::encode(mac)))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_failed_write_during_two_rekeys_makes_the_disk_look_forged() {
    join_all(FAULTS.map(fail_first_switch)).await;
}

/// Combines the fault `first` with each sequel, and with each fault during the next rekey.
async fn fail_first_switch(first: Fault) {
    let mut node = Node::new().await;
    for sequel in SEQUELS {
        for second in FAULTS {
            node.history = format!("{first:?}, {sequel:?}, {second:?}");
            assert!(node.rekey(Fault::None).await, "{}", node.history);
            node.switch(first).await;
            assert_eq!(node.keys.len() == 1, first == Fault::None, "{}", node.history);
            node.go_on(sequel).await;
            node.rekey(second).await;
            if matches!(sequel, Sequel::RestartAfterRekey) {
                node.restart().await;
            }
            node.switch(second).await;
            node.go_on(Sequel::EntryAndRestart).await;
        }
    }
    node.switch(Fault::None).await;
    assert_eq!(node.keys.len(), 1);
    node.restart().await;
}

/// The node could otherwise store no further share until the file is repaired.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_cannot_be_written_keeps_the_switch_from_starting() {
    let mut node = Node::new().await;
    let key = node.keys[0].duplicate();
    for _ in 0..3 {
        assert!(node.rekey(Fault::PeerPositions).await);
        node.switch(Fault::PeerPositions).await;
        assert!(node.replica().disk_key().unwrap().ct_eq(&key));
    }
    node.restart().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_whose_sync_has_failed_keeps_the_previous_key_in_use() {
    let mut node = Node::new().await;
    assert!(node.rekey(Fault::None).await);
    let unsynced = node.cluster.data_dir(1).join("snapshot/00000000000fffff-00.snap");
    fs::write(&unsynced, "").unwrap();
    node.switch(Fault::None).await;
    assert_eq!(node.keys.len(), 2);
    fs::remove_file(unsynced).unwrap();
    node.switch(Fault::None).await;
    assert_eq!(node.keys.len(), 1);
}
