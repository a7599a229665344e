//! A node that restarts with a rolled-back disk or a different state is stopped before it serves.

use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::common::{self, Cluster, Tweak, eventually, raise_level};
use conclave_replica::Readiness;

const PLAIN: Tweak = |_| {};
/// For tests in which a voter does not respond to the disk check.
const SHORT_DISK_CHECK: Tweak = |config| config.disk_check_timeout = Duration::from_millis(300);

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (from, to) = {
            let entry = entry.unwrap();
            (entry.path(), to.join(entry.file_name()))
        };
        if from.is_dir() {
            copy(&from, &to);
        } else if let Err(error) = fs::copy(&from, &to) {
            // A thread of the log may still remove a spare segment of a node that has stopped.
            assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{}: {error}", from.display());
        }
    }
}

/// Restores a node's data directory from a copy.
fn restore(cluster: &Cluster, id: u64, image: &Path) {
    fs::remove_dir_all(cluster.data_dir(id)).unwrap();
    copy(image, &cluster.data_dir(id));
}

async fn commit_from(cluster: &Cluster, via: u64, numbers: std::ops::Range<u64>) {
    for number in numbers {
        cluster.commit(via, number).await;
    }
}

/// Commits with node `id` in every quorum. A node that merely has applied entries may not have
/// reported them yet, and no peer would then notice their loss.
async fn commit_with(cluster: &Cluster, id: u64, numbers: std::ops::Range<u64>) {
    // After a restart of the leader, the others name it until they have elected a new one.
    cluster.commit(id, numbers.start).await;
    cluster.converge().await;
    let leader = cluster.leader().await;
    let spare = (1..=3).find(|it| ![id, leader].contains(it)).unwrap();
    cluster.links.cut(leader, spare, true);
    commit_from(cluster, leader, numbers).await;
    cluster.links.cut(leader, spare, false);
}

async fn wait_until_ready(cluster: &Cluster) {
    for (id, node) in &cluster.nodes {
        eventually("every node is ready", async || {
            let readiness = node.replica.readiness();
            tracing::debug!(id, ?readiness);
            (readiness == Readiness::Ready).then_some(())
        })
        .await;
    }
}

async fn stops(cluster: &Cluster, id: u64, because: &str) {
    let stopped = tokio::time::timeout(common::TIMEOUT, cluster.node(id).stopped());
    let reason = stopped.await.unwrap();
    assert!(reason.contains(because), "{reason}");
    assert!(reason.contains("conclave node replace"), "says what to do: {reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolled_back_node_neither_votes_nor_acknowledges() {
    let mut cluster = Cluster::initialized(3, PLAIN).await;
    let leader = cluster.leader().await;
    let follower = leader % 3 + 1;
    let third = follower % 3 + 1;
    for back in [follower, leader] {
        let via = third;
        commit_from(&cluster, via, 0..20).await;
        cluster.converge().await;
        let images = tempfile::tempdir().unwrap();
        cluster.stop(back).await;
        let (image, newest) = (images.path().join("old"), images.path().join("new"));
        copy(&cluster.data_dir(back), &image);
        cluster.start(back).await;
        commit_with(&cluster, back, 20..40).await;
        cluster.converge().await;
        cluster.stop(back).await;
        copy(&cluster.data_dir(back), &newest);

        restore(&cluster, back, &image);
        cluster.start(back).await;
        stops(&cluster, back, "rolled back").await;
        assert!(cluster.node(back).status().stopped.is_some());
        // The other nodes continue, and the node can return with its newest disk.
        commit_from(&cluster, via, 40..60).await;
        cluster.stop(back).await;
        restore(&cluster, back, &newest);
        cluster.start(back).await;
        wait_until_ready(&cluster).await;
        cluster.converge().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_found_its_rollback_stops_again_without_a_witness() {
    let mut cluster = Cluster::initialized(3, PLAIN).await;
    let back = cluster.leader().await % 3 + 1;
    cluster.converge().await;
    let image = tempfile::tempdir().unwrap();
    cluster.stop(back).await;
    copy(&cluster.data_dir(back), image.path());
    cluster.start(back).await;
    commit_with(&cluster, back, 0..20).await;
    cluster.converge().await;
    cluster.stop(back).await;
    restore(&cluster, back, image.path());
    cluster.start(back).await;
    stops(&cluster, back, "rolled back").await;

    for id in 1..=3 {
        cluster.stop(id).await;
    }
    cluster.start(back).await;
    stops(&cluster, back, "an earlier start").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_while_all_nodes_were_down_is_detected() {
    let mut cluster = Cluster::initialized(3, PLAIN).await;
    let via = cluster.leader().await;
    commit_from(&cluster, via, 0..20).await;
    cluster.converge().await;
    let images = tempfile::tempdir().unwrap();
    cluster.stop(3).await;
    copy(&cluster.data_dir(3), images.path());
    cluster.start(3).await;
    commit_with(&cluster, 3, 20..40).await;
    let (size, _) = cluster.converge().await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    restore(&cluster, 3, images.path());
    for id in [3, 1, 2] {
        cluster.start(id).await;
    }
    stops(&cluster, 3, "rolled back").await;
    cluster.stop(3).await;
    cluster.commit(1, 100).await;
    eventually("node 1 has applied all of it", async || {
        (cluster.node(1).status().audit_size > size).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_returns_late_still_reveals_a_rollback() {
    let mut cluster = Cluster::initialized(3, SHORT_DISK_CHECK).await;
    let leader = cluster.leader().await;
    let (back, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.converge().await;
    let images = tempfile::tempdir().unwrap();
    cluster.stop(back).await;
    copy(&cluster.data_dir(back), images.path());
    cluster.start(back).await;
    // Only the leader learns the node's new disk position.
    cluster.links.cut(back, other, true);
    cluster.links.cut(other, back, true);
    commit_with(&cluster, back, 0..20).await;
    cluster.converge().await;
    cluster.stop(back).await;
    cluster.links.isolate(leader, true);
    cluster.links.cut(back, other, false);
    cluster.links.cut(other, back, false);
    restore(&cluster, back, images.path());
    cluster.start(back).await;
    eventually("the disk check ends", async || {
        (cluster.node(back).readiness() != Readiness::CheckingDisk).then_some(())
    })
    .await;
    cluster.links.isolate(leader, false);
    stops(&cluster, back, "rolled back").await;
}

/// An attacker rolls one disk back while the only other holder of a write is cut off. Two histories
/// must not both serve.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_replicas_with_different_histories_stop_serving() {
    let mut cluster = Cluster::initialized(3, SHORT_DISK_CHECK).await;
    wait_until_ready(&cluster).await;
    let holder = cluster.leader().await;
    let (back, away) = (holder % 3 + 1, (holder + 1) % 3 + 1);
    cluster.converge().await;
    let image = tempfile::tempdir().unwrap();
    cluster.stop(away).await;
    cluster.stop(back).await;
    copy(&cluster.data_dir(back), image.path());
    cluster.start(back).await;
    cluster.commit(holder, 1).await;
    cluster.stop(back).await;
    cluster.links.isolate(holder, true);
    restore(&cluster, back, image.path());
    cluster.start(back).await;
    cluster.start(away).await;
    commit_from(&cluster, away, 2..20).await;
    cluster.stop(back).await;
    cluster.links.isolate(holder, false);
    eventually("neither history is served", async || {
        let soon = std::time::Instant::now() + Duration::from_millis(500);
        // Asks for checkpoints, which otherwise come once a minute.
        let _ = cluster.node(away).persist_commit_index(soon).await;
        tokio::time::sleep_until(soon.into()).await;
        [holder, away].iter().all(|id| !cluster.node(*id).has_quorum()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_serves_only_with_a_majority_of_its_state() {
    let mut cluster = Cluster::initialized(3, SHORT_DISK_CHECK).await;
    wait_until_ready(&cluster).await;
    cluster.commit(1, 1).await;
    cluster.converge().await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    cluster.start(1).await;
    eventually("the disk check times out", async || {
        matches!(cluster.node(1).readiness(), Readiness::CheckingState { .. }).then_some(())
    })
    .await;
    let soon = std::time::Instant::now() + Duration::from_millis(300);
    let now = cluster.node(1).own_clock_ms();
    let proposed = cluster.node(1).propose(common::body(2, now), soon).await;
    assert_eq!(proposed, Err(conclave_replica::ProposeError::Unavailable));
    cluster.start(2).await;
    wait_until_ready(&cluster).await;
    cluster.commit(1, 3).await;
}

/// Initializes the same cluster twice. Raft compares only terms and indexes, and cannot distinguish
/// the two histories.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_of_another_state_is_stopped_by_the_majority() {
    let mut cluster = Cluster::initialized(3, SHORT_DISK_CHECK).await;
    loop {
        commit_from(&cluster, 1, 0..40).await;
        cluster.converge().await;
        let first = cluster.node(1).status();
        let images = tempfile::tempdir().unwrap();
        // Stop node 3 first, so that it cannot win a later term.
        for id in [3, 1, 2] {
            cluster.stop(id).await;
        }
        copy(&cluster.data_dir(3), images.path());

        for id in 1..=3 {
            fs::remove_dir_all(cluster.data_dir(id)).unwrap();
            cluster.start(id).await;
        }
        let members = (1..=3).map(|id| (id, cluster.peer(id))).collect();
        cluster.node(1).initialize(members).await.unwrap();
        raise_level(cluster.node(cluster.leader().await), conclave_store::FEATURE_LEVEL).await;
        wait_until_ready(&cluster).await;
        cluster.stop(3).await;
        commit_from(&cluster, 1, 1_000..1_080).await;
        let second = cluster.node(1).status();
        let same = |a: &conclave_replica::ReplicaStatus| (a.term, a.leader);
        if same(&first) != same(&second) || second.last_log_index <= first.last_log_index {
            // Raft would notice a different leader or term. Try again.
            cluster.start(3).await;
            continue;
        }
        restore(&cluster, 3, images.path());
        // One against one: the intact node cannot know that it is right, and stops serving until
        // the third node is back.
        let leader = cluster.leader().await;
        let third = 3 - leader;
        cluster.stop(third).await;
        cluster.start(3).await;
        eventually("the leader stops serving", async || {
            matches!(cluster.node(leader).readiness(), Readiness::CheckingState { .. })
                .then_some(())
        })
        .await;
        cluster.start(third).await;
        stops(&cluster, 3, "different state").await;
        cluster.commit(2, 2_000).await;
        return;
    }
}
