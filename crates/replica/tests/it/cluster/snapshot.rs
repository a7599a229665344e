//! A lagging node catches up by log or by snapshot, and gets the whole audit log.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::membership::add_learners;
use crate::common::{Cluster, Tweak, all_chain_entries, commit, eventually, number_of, soon};
use conclave_replica::Replica;

const SMALL: Tweak = |config| {
    config.snapshot_every = 10;
    config.segment_bytes = 10_000;
};

/// Commits `count` numbers concurrently through two nodes.
async fn commit_many(cluster: &Cluster, via: [u64; 2], first: u64, count: u64) {
    let clients = 20;
    let mut tasks = Vec::new();
    for client in 0..clients {
        let node = cluster.node(via[(client % 2) as usize]).clone();
        tasks.push(tokio::spawn(async move {
            for number in (first + client..first + count).step_by(clients as usize) {
                commit(&node, number).await;
            }
        }));
    }
    for task in tasks {
        task.await.unwrap();
    }
}

async fn take_first_snapshot(node: &Replica) -> u64 {
    node.trigger_snapshot().await.unwrap();
    eventually("a snapshot is there", async || node.status().snapshot_index).await
}

/// The status shows a snapshot before openraft knows it, and openraft ignores a purge until then.
async fn purge(node: &Replica, index: u64) {
    eventually("the log is purged", async || {
        node.purge_log(index).await.unwrap();
        (node.status().purged_index >= Some(index)).then_some(())
    })
    .await;
}

fn segment_files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let files = std::fs::read_dir(dir.join("audit")).unwrap().map(|entry| entry.unwrap());
    files
        .map(|file| (file.file_name().into_string().unwrap(), std::fs::read(file.path()).unwrap()))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_laggard_catches_up_by_snapshot_and_chain_entries() {
    let mut cluster = Cluster::initialized(3, SMALL).await;
    let leader = cluster.leader().await;
    let laggard = leader % 3 + 1;
    let other = laggard % 3 + 1;
    cluster.commit(laggard, 0).await;
    cluster.converge().await;
    cluster.links.isolate(laggard, true);
    let had = cluster.node(laggard).status().last_log_index;
    commit_many(&cluster, [leader, other], 1, 2_000).await;
    // Either may lead when the laggard comes back.
    eventually("the logs are purged beyond what the laggard has", async || {
        let purged = |id: u64| cluster.node(id).status().purged_index > had;
        [leader, other].into_iter().all(purged).then_some(())
    })
    .await;
    cluster.links.isolate(laggard, false);
    let (size, _) = cluster.converge().await;
    assert_eq!(size, 2_002);
    // The counter grows only after the content is visible.
    eventually("a snapshot to count", async || {
        cluster.node(laggard).counters().snapshots_installed.get().checked_sub(1)
    })
    .await;
    eventually("the history is complete", async || {
        cluster.node(laggard).history().missing.is_empty().then_some(())
    })
    .await;
    let entries = all_chain_entries(cluster.node(laggard));
    assert_eq!(entries, all_chain_entries(cluster.node(leader)));
    // The segment files are identical.
    let files = segment_files(&cluster.data_dir(laggard));
    assert!(files.len() > 10);
    assert!(files == segment_files(&cluster.data_dir(leader)));
    // The laggard can restart from its disk.
    cluster.stop(laggard).await;
    cluster.start(laggard).await;
    cluster.commit(laggard, 5_000).await;
    cluster.converge().await;
    assert_eq!(all_chain_entries(cluster.node(laggard)).last().map(number_of), Some(5_000));
}

/// The node cannot tell which entries before the snapshot's index are committed. A lost entry could
/// be a change of the voters.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_snapshot_install_keeps_the_log_before_the_snapshot() {
    let mut cluster = Cluster::initialized(3, |config| config.segment_bytes = 1_000).await;
    let old = cluster.leader().await;
    cluster.commit(old, 0).await;
    cluster.converge().await;
    let others = [old % 3 + 1, (old + 1) % 3 + 1];
    cluster.links.isolate(old, true);
    let deadline = std::time::Instant::now() + std::time::Duration::from_millis(500);
    futures::future::join_all((0..200).map(|_| cluster.node(old).read_index(deadline))).await;
    commit_many(&cluster, others, 1, 60).await;
    let mut snapshot_index_min = u64::MAX;
    for node in others.map(|id| cluster.node(id)) {
        let index = take_first_snapshot(node).await;
        node.wait_applied(index, soon()).await.unwrap();
        purge(node, index).await;
        assert!(cluster.node(old).status().last_log_index > Some(index), "no conflicting entry");
        snapshot_index_min = snapshot_index_min.min(index);
    }

    let obstacle = cluster.data_dir(old).join("audit/0000000000000002.seg");
    std::fs::create_dir(&obstacle).unwrap();
    cluster.links.isolate(old, false);
    cluster.node(old).stopped().await;
    cluster.stop(old).await;
    std::fs::remove_dir(&obstacle).unwrap();
    cluster.links.isolate(old, true);
    cluster.start(old).await;
    let last =
        eventually("the log is open", async || cluster.node(old).status().last_log_index).await;
    assert!(
        last >= snapshot_index_min - 1,
        "the log ends at {last}, the snapshot at {snapshot_index_min}"
    );
    cluster.links.isolate(old, false);
    assert_eq!(cluster.converge().await.0, 62);
}

/// As after a pause: the node has applied entries, but the leader has not heard of that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_ahead_of_the_leaders_snapshot_keeps_following() {
    let cluster = Cluster::initialized(3, |_| {}).await;
    cluster.commit(1, 0).await;
    cluster.converge().await;
    let leader = cluster.leader().await;
    let follower = leader % 3 + 1;
    cluster.links.hold(follower, leader, true);
    cluster.commit(leader, 1).await;
    let index = take_first_snapshot(cluster.node(leader)).await;
    cluster.commit(leader, 2).await;
    cluster.converge().await;
    cluster.links.isolate(follower, true);
    purge(cluster.node(leader), index).await;
    cluster.links.hold(follower, leader, false);
    cluster.links.isolate(follower, false);

    cluster.commit(leader, 3).await;
    assert_eq!(cluster.converge().await.0, 5);
    assert_eq!(cluster.node(follower).counters().snapshots_installed.get(), 0);
    // The received file could outlast the retirement of a domain key.
    let left = std::fs::read_dir(cluster.data_dir(follower).join("snapshot")).unwrap();
    assert_eq!(left.count(), 0);
}

/// The node has no state to write, and openraft treats a failed snapshot as fatal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_for_a_snapshot_does_not_stop_a_blank_node() {
    let mut cluster = Cluster::initialized(1, |_| {}).await;
    cluster.start(2).await;
    cluster.node(2).trigger_snapshot().await.unwrap();
    cluster.commit(1, 0).await;
    assert_eq!(cluster.node(2).status().stopped, None);
    add_learners(&mut cluster, 1, &[2]).await;
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_laggard_catches_up_by_log() {
    let cluster = Cluster::initialized(3, |_| {}).await;
    let leader = cluster.leader().await;
    let laggard = leader % 3 + 1;
    cluster.links.isolate(laggard, true);
    commit_many(&cluster, [leader, laggard % 3 + 1], 0, 300).await;
    cluster.links.isolate(laggard, false);
    cluster.converge().await;
    assert_eq!(cluster.node(laggard).counters().snapshots_installed.get(), 0);
    assert_eq!(all_chain_entries(cluster.node(laggard)).len(), 301);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_history_or_snapshot_stops_the_node() {
    let mut cluster = Cluster::initialized(1, SMALL).await;
    commit_many(&cluster, [1, 1], 0, 600).await;
    eventually("a snapshot is there", async || cluster.node(1).status().snapshot_index).await;
    cluster.stop(1).await;
    let dir = cluster.data_dir(1);
    // Find each file just before its use, because the stopping node may have been building another
    // snapshot.
    let segment: fn(&Path) -> PathBuf = |dir| dir.join("audit/0000000000000001.seg");
    for find in [segment, |dir| newest_snapshot(&dir.join("snapshot"))] {
        let file = find(&dir);
        let bytes = std::fs::read(&file).unwrap();
        let mut flipped = bytes.clone();
        flipped[bytes.len() / 2] ^= 0x40;
        std::fs::write(&file, &flipped).unwrap();
        let message = eventually("the log is closed", async || {
            let mut config = cluster.config(1, &dir);
            config.snapshot_every = 1_000_000;
            let message = match Replica::start(config, cluster.links.dialer(1)).await {
                Err(error) => error.to_string(),
                Ok(replica) => {
                    let stopped = replica.stopped().await;
                    replica.shutdown().await;
                    stopped
                }
            };
            message.contains(file.file_name().unwrap().to_str().unwrap()).then_some(message)
        })
        .await;
        assert!(message.contains("damaged"), "{message}");
        std::fs::write(&file, &bytes).unwrap();
    }
    cluster.start(1).await;
    cluster.leader().await;
    cluster.commit(1, 1_000).await;
}

/// The disk may be the last copy of the audit log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_without_the_snapshot_or_the_log_is_refused_and_keeps_the_audit_log() {
    let mut cluster = Cluster::initialized(1, |_| {}).await;
    let node = cluster.node(1).clone();
    let index = cluster.commit(1, 0).await.log_index.0;
    node.trigger_snapshot().await.unwrap();
    eventually("the log is purged", async || {
        node.purge_log(index).await.unwrap();
        (node.status().purged_index >= Some(index)).then_some(())
    })
    .await;
    cluster.commit(1, 1).await;
    drop(node);
    cluster.stop(1).await;
    let dir = cluster.data_dir(1);
    let audit = segment_files(&dir);
    for lost in ["snapshot", "raft"] {
        std::fs::rename(dir.join(lost), dir.join("aside")).unwrap();
        eventually("the log is closed", async || {
            let started = Replica::start(cluster.config(1, &dir), cluster.links.dialer(1)).await;
            assert!(segment_files(&dir) == audit, "a start without {lost} changed the audit log");
            started.err().filter(|error| error.to_string().contains("is missing from"))
        })
        .await;
        std::fs::rename(dir.join("aside"), dir.join(lost)).unwrap();
    }
    cluster.start(1).await;
    cluster.leader().await;
    cluster.commit(1, 2).await;
}

/// The current snapshot. A stop may also leave an older or an unfinished file.
fn newest_snapshot(dir: &Path) -> std::path::PathBuf {
    let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|kind| kind == "snap")).max().unwrap()
}

/// Otherwise the leader would send the same file forever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_snapshot_has_changed_stops_and_the_laggard_catches_up() {
    let mut cluster = Cluster::initialized(3, |_| {}).await;
    let leader = cluster.leader().await;
    let (laggard, node) = (leader % 3 + 1, cluster.node(leader).clone());
    cluster.commit(laggard, 0).await;
    cluster.stop(laggard).await;
    let missed = cluster.commit(leader, 1).await.log_index.0;
    node.trigger_snapshot().await.unwrap();
    eventually("the log is purged", async || {
        node.purge_log(missed).await.unwrap();
        (node.status().purged_index >= Some(missed)).then_some(())
    })
    .await;
    for file in std::fs::read_dir(cluster.data_dir(leader).join("snapshot")).unwrap() {
        let file = std::fs::File::options().write(true).open(file.unwrap().path());
        std::io::Write::write_all(&mut file.unwrap(), b"rot").unwrap();
    }
    cluster.start(laggard).await;
    let reason = eventually("the leader stops", async || node.status().stopped).await;
    assert!(reason.contains("the snapshot changed"), "{reason}");
    cluster.commit(laggard, 2).await;
}

/// The log of a learner stands still during the transfer, which must not look like a stall.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_learner_reports_the_snapshot_that_it_receives() {
    let mut cluster = Cluster::initialized(1, SMALL).await;
    commit_many(&cluster, [1, 1], 0, 40).await;
    purge(cluster.node(1), take_first_snapshot(cluster.node(1)).await).await;
    cluster.start(2).await;
    cluster.links.delay(std::time::Duration::from_millis(100));
    let is_receiving = || cluster.node(2).status().is_receiving_snapshot;
    assert!(!is_receiving());
    let guards = BTreeMap::new();
    let (added, ()) = tokio::join!(
        cluster.node(1).add_learner(2, cluster.peer(2), &guards, soon()),
        eventually("the transfer shows", async || is_receiving().then_some(())),
    );
    added.unwrap();
    eventually("the transfer ends", async || (!is_receiving()).then_some(())).await;
}
