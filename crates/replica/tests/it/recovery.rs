//! Recovery of a single-node group from one replica's data directory, which must stay unchanged.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::common::{Cluster, DOMAIN, Tweak, all_chain_entries, number_of, record};
use crate::log_support::append;
use conclave_crypto::Key;
use conclave_replica::log::{LogOwner, LogStore};
use conclave_replica::recovery::{INDEX_GAP, RecoveryError, Source, read, rebuild};
use conclave_replica::types::{Entry, Leader, LogId, Payload};
use conclave_replica::{PeerNode, Readiness};
use conclave_store::View;

const SNAPSHOTS: Tweak = |config| config.snapshot_every = 40;
const NONE: Tweak = |_| {};

fn content(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(content(&path));
        } else {
            found.insert(path.clone(), fs::read(&path).unwrap());
        }
    }
    found
}

fn source(cluster: &Cluster, raft_id: u64) -> Source {
    Source::Disk { dir: cluster.data_dir(raft_id), domain_id: DOMAIN, raft_id }
}

fn key() -> Key {
    Key::from_array(Box::new([3; 32]))
}

fn lone() -> PeerNode {
    PeerNode { name: "lone".to_owned(), peer: "127.0.0.1:1".to_owned() }
}

/// Three replicas that have committed the numbers below `count`, and are stopped.
async fn stopped(tweak: Tweak, count: u64) -> Cluster {
    let mut cluster = Cluster::initialized(3, tweak).await;
    for number in 1..count {
        cluster.commit(number % 3 + 1, number).await;
    }
    cluster.converge().await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    cluster
}

async fn goes_on_alone(tweak: Tweak, count: u64, has_snapshot: bool) {
    let mut cluster = stopped(tweak, count).await;
    let source = source(&cluster, 2);
    let as_it_was = content(&cluster.data_dir(2));
    let summary = read(&source).await.unwrap();
    assert_eq!(summary.snapshot_index.is_some(), has_snapshot);
    assert_eq!((summary.audit_size, summary.records as u64), (count, count));

    let recovered_dir = cluster.data_dir(1 << 50);
    let raft_id = rebuild(&source, &summary, &recovered_dir, lone(), key()).await.unwrap();
    assert!(
        raft_id > summary.last.index + INDEX_GAP && raft_id < summary.last.index + 2 * INDEX_GAP
    );
    assert!(content(&cluster.data_dir(2)) == as_it_was, "the source was changed");
    // A second recovery from the same disk creates a different group.
    let twin = cluster.data_dir(1 << 51);
    assert_ne!(rebuild(&source, &summary, &twin, lone(), key()).await.unwrap(), raft_id);

    fs::rename(&recovered_dir, cluster.data_dir(raft_id)).unwrap();
    cluster.start(raft_id).await;
    // A commit shows that the replica has passed the normal startup checks.
    let revision = cluster.commit(raft_id, count).await;
    assert!(revision.log_index.0 > raft_id);
    let node = cluster.node(raft_id);
    assert_eq!(node.readiness(), Readiness::Ready);
    assert_eq!(node.status().voters, [raft_id]);
    let numbers: Vec<u64> = all_chain_entries(node).iter().map(number_of).collect();
    assert_eq!(numbers, (0..=count).collect::<Vec<_>>());
    for number in 1..=count {
        let blob = node.view().blob(&record(number)).unwrap().unwrap();
        assert_eq!(blob[..8], number.to_be_bytes());
    }
    // The replica can restart from its disk.
    cluster.stop(raft_id).await;
    cluster.start(raft_id).await;
    cluster.commit(raft_id, count + 1).await;
    assert_eq!(all_chain_entries(cluster.node(raft_id)).len() as u64, count + 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_one_goes_on_from_snapshot_and_log() {
    goes_on_alone(SNAPSHOTS, 150, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_one_goes_on_from_a_log_alone() {
    goes_on_alone(NONE, 20, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_is_refused_and_what_is_left_can_be_used_by_itself() {
    let cluster = stopped(SNAPSHOTS, 150).await;
    let dir = cluster.data_dir(3);
    let files = content(&dir);
    let one = |name: &str| {
        let within = dir.join(name);
        files.keys().rfind(|path| path.starts_with(&within)).unwrap().clone()
    };
    let summary = read(&source(&cluster, 3)).await.unwrap();

    // A bit in the middle of the log's written part.
    let log = files.keys().find(|path| path.starts_with(dir.join("raft"))).unwrap();
    let mut bytes = files[log].clone();
    bytes[4096 + 40] ^= 1;
    fs::write(log, &bytes).unwrap();
    assert!(matches!(read(&source(&cluster, 3)).await, Err(RecoveryError::Log(_))));

    // Recover from the snapshot and the audit log, without the Raft log.
    let snapshot = Source::Snapshot { file: one("snapshot"), audit: dir.join("audit") };
    let older = read(&snapshot).await.unwrap();
    assert_eq!(Some(older.last.index), summary.snapshot_index);
    assert!(older.last.index <= summary.last.index);
    rebuild(&snapshot, &older, &cluster.data_dir(1 << 50), lone(), key()).await.unwrap();

    let mut bytes = files[&one("audit")].clone();
    bytes[200] ^= 1;
    fs::write(one("audit"), &bytes).unwrap();
    let refused = rebuild(&snapshot, &older, &cluster.data_dir(1 << 51), lone(), key()).await;
    assert!(matches!(refused, Err(RecoveryError::Apply(_))), "{refused:?}");
    fs::remove_dir_all(dir.join("audit")).unwrap();
    let refused = rebuild(&snapshot, &older, &cluster.data_dir(1 << 52), lone(), key()).await;
    assert!(matches!(refused, Err(RecoveryError::NoAudit { .. })), "{refused:?}");

    let mut bytes = files[&one("snapshot")].clone();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(one("snapshot"), &bytes).unwrap();
    assert!(matches!(read(&snapshot).await, Err(RecoveryError::Snapshot(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_in_the_source_copies_no_secret() {
    let cluster = stopped(NONE, 1).await;
    let share = tempfile::NamedTempFile::new().unwrap();
    fs::write(&share, "an operator share").unwrap();
    std::os::unix::fs::symlink(&share, cluster.data_dir(1).join("audit/x.seg")).unwrap();
    let (source, recovered_dir) = (source(&cluster, 1), cluster.data_dir(1 << 50));
    rebuild(&source, &read(&source).await.unwrap(), &recovered_dir, lone(), key()).await.unwrap();
    assert!(content(&recovered_dir).values().all(|bytes| bytes != b"an operator share"));
}

/// The log of a former leader has entries that were never committed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_of_another_history_does_not_continue_a_snapshot() {
    let cluster = stopped(SNAPSHOTS, 150).await;
    let (source, path) = (source(&cluster, 1), cluster.data_dir(1).join("raft"));
    let summary = read(&source).await.unwrap();
    fs::remove_dir_all(&path).unwrap();
    let mut log = LogStore::open(&path, LogOwner { domain: DOMAIN, raft_id: 1 }).unwrap();
    let entry = |index| Entry {
        log_id: LogId::new(Leader { term: 0, node_id: 1 }, index),
        payload: Payload::default(),
    };
    append(&mut log, (0..=summary.last.index).map(entry).collect()).await.unwrap();
    drop(log);

    let refused = read(&source).await.unwrap_err();
    assert!(refused.to_string().contains("different times"), "{refused}");
    let refused = rebuild(&source, &summary, &cluster.data_dir(1 << 50), lone(), key()).await;
    assert!(matches!(refused, Err(RecoveryError::Changed)), "{refused:?}");
}
