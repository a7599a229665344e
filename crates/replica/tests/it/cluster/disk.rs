//! A replica authenticates its disk.

use conclave_store::FEATURE_LEVEL;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use crate::common::{Cluster, DOMAIN, Tweak, eventually, raise_level};
use crate::log_support::{append, id, vote};
use conclave_crypto::Key;
use conclave_replica::Replica;
use conclave_replica::log::{LogOwner, LogStore};
use conclave_replica::types::{Entry, Payload};
use openraft::storage::RaftLogStorage;

const SEALED: Tweak = |config| {
    config.starts_sealed = true;
    config.snapshot_every = 10;
};

fn key(byte: u8) -> Key {
    Key::from_array(Box::new([byte; 32]))
}

/// A stopped single-node domain with a snapshot and a log.
async fn stopped() -> Cluster {
    let mut cluster = Cluster::empty(SEALED);
    cluster.start(1).await;
    let node = cluster.node(1);
    assert!(node.was_blank());
    node.set_disk_key(key(7)).unwrap();
    node.set_participating(true);
    node.initialize(BTreeMap::from([(1, cluster.peer(1))])).await.unwrap();
    raise_level(node, FEATURE_LEVEL).await;
    for number in 1..25 {
        cluster.commit(1, number).await;
    }
    eventually("a snapshot", async || node.counters().snapshots_built.get().checked_sub(1)).await;
    cluster.stop(1).await;
    cluster
}

/// Starts the replica, calls `query`, and stops the replica.
async fn inspect<T>(cluster: &mut Cluster, query: impl FnOnce(&Replica) -> T) -> T {
    cluster.start(1).await;
    let response = query(cluster.node(1));
    cluster.stop(1).await;
    response
}

async fn wrote_disk(cluster: &mut Cluster) -> bool {
    is_authentic(cluster, &[7]).await
}

async fn is_authentic(cluster: &mut Cluster, keys: &[u8]) -> bool {
    let keys = keys.iter().map(|byte| key(*byte)).collect();
    inspect(cluster, |node| !node.was_blank() && node.authenticate_disk(keys).is_some()).await
}

async fn log(dir: &Path) -> LogStore {
    let owner = LogOwner { domain: DOMAIN, raft_id: 1 };
    eventually("the log closes", async || LogStore::open(&dir.join("raft"), owner).ok()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_is_recognized_by_its_key_only() {
    let mut cluster = stopped().await;
    assert!(wrote_disk(&mut cluster).await);
    assert!(!is_authentic(&mut cluster, &[8]).await);
    // A sealed replica writes nothing, so the disk is still authentic.
    assert!(wrote_disk(&mut cluster).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_gets_another_key_and_a_crash_on_the_way_does_no_harm() {
    let mut cluster = stopped().await;
    cluster.start(1).await;
    cluster.node(1).set_disk_key(key(7)).unwrap();
    cluster.node(1).set_disk_key(key(8)).unwrap();
    cluster.stop(1).await;
    assert!(is_authentic(&mut cluster, &[8, 7]).await);
    assert!(!is_authentic(&mut cluster, &[7]).await);

    cluster.start(1).await;
    cluster.node(1).set_disk_key(key(8)).unwrap();
    cluster.node(1).write_mac().await.unwrap();
    cluster.stop(1).await;
    assert!(is_authentic(&mut cluster, &[8]).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_planted_vote_is_recognized() {
    let mut cluster = stopped().await;
    log(&cluster.data_dir(1)).await.save_vote(&vote(9)).await.unwrap();
    assert!(!wrote_disk(&mut cluster).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_planted_entry_is_recognized() {
    let mut cluster = stopped().await;
    let mut log = log(&cluster.data_dir(1)).await;
    let last = log.get_log_state().await.unwrap().last_log_id.unwrap();
    let planted = Entry {
        log_id: openraft::LogId { index: last.index + 1, ..id(1).max(last) },
        payload: Payload { command: None, membership: None },
    };
    append(&mut log, vec![planted]).await.unwrap();
    drop(log);
    assert!(!wrote_disk(&mut cluster).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_log_or_rollback_file_is_detected() {
    for what in ["raft", "peer-positions"] {
        let mut cluster = stopped().await;
        drop(log(&cluster.data_dir(1)).await);
        let path = cluster.data_dir(1).join(what);
        match path.is_dir() {
            true => fs::remove_dir_all(path).unwrap(),
            false => fs::remove_file(path).unwrap(),
        }
        // A start refuses a missing log, so the attacker leaves an empty log.
        drop(log(&cluster.data_dir(1)).await);
        assert!(!wrote_disk(&mut cluster).await, "{what}");
    }
}

/// An attacker runs a replica on a copy of the disk, then combines the valid snapshot and audit
/// segments with the node's real log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_planted_snapshot_is_recognized() {
    let mut cluster = stopped().await;
    let (dir, copy) = (cluster.data_dir(1), cluster.data_dir(2));
    drop(log(&dir).await);
    copy_all(&dir, &copy);
    let mut config = cluster.config(1, &copy);
    config.starts_sealed = false;
    let other = Replica::start(config, cluster.links.dialer(1)).await.unwrap();
    for number in 100..125 {
        crate::common::commit(&other, number).await;
    }
    eventually("a snapshot", async || other.counters().snapshots_built.get().checked_sub(1)).await;
    other.shutdown().await;
    drop(other);
    drop(log(&copy).await);

    let (own, planted) = (snapshot(&dir), snapshot(&copy));
    let mac = own.split_once('-').unwrap().1;
    let forged = format!("{}-{mac}", planted.strip_suffix(".snap").unwrap());
    fs::rename(copy.join("snapshot").join(planted), copy.join("snapshot").join(forged)).unwrap();
    fs::remove_dir_all(copy.join("raft")).unwrap();
    fs::rename(dir.join("raft"), copy.join("raft")).unwrap();
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&copy, &dir).unwrap();
    assert!(!wrote_disk(&mut cluster).await);
}

/// Name of the only snapshot.
fn snapshot(dir: &Path) -> String {
    let mut files =
        fs::read_dir(dir.join("snapshot")).unwrap().map(|file| file.unwrap().file_name());
    let name = files.find(|name| name.to_string_lossy().ends_with(".snap"));
    name.unwrap().into_string().unwrap()
}

fn copy_all(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy_all(&entry.path(), &to),
            false => drop(fs::copy(entry.path(), to).unwrap()),
        }
    }
}
