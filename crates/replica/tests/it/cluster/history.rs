//! A node serves and votes without the older audit history, and a start does not read the history.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use conclave_crypto::Key;
use conclave_proto::Feature;
use conclave_replica::HistoryCopy::{Complete, Partial, Unknown};
use conclave_replica::recovery::{Source, read, read_history, rebuild};
use conclave_replica::{AuditLogError, Replica};
use conclave_store::FEATURE_LEVEL;

use super::membership::{add_learners, change_voters};
use crate::common::{Cluster, DOMAIN, Tweak, all_chain_entries, eventually, raise_level, soon};

/// About five entries fit into a segment.
const FAST: Tweak = |config| config.segment_bytes = 1_000;
/// The background work waits for longer than any test.
const STALLED: Tweak = |config| {
    FAST(config);
    (config.fetch_bytes_per_second, config.scrub_bytes_per_second) = (1, 1);
};
const SEALED: Tweak = |config| {
    STALLED(config);
    config.starts_sealed = true;
};

fn key(byte: u8) -> Key {
    Key::from_array(Box::new([byte; 32]))
}

/// Adds several segments, and purges the log of each running node.
async fn age(cluster: &Cluster, via: u64) {
    let mut index = 0;
    for number in 0..30 {
        index = cluster.commit(via, number).await.log_index.0;
    }
    for node in cluster.nodes.values().map(|node| &node.replica) {
        node.snapshot_from(index, soon()).await.unwrap();
        eventually("the log is purged", async || {
            node.purge_log(index).await.unwrap();
            (node.status().purged_index >= Some(index)).then_some(())
        })
        .await;
    }
}

/// The complete node 1, and the partial voters `new`.
async fn with_partial_voters(new: &[u64]) -> Cluster {
    let mut cluster = Cluster::initialized(1, STALLED).await;
    age(&cluster, 1).await;
    add_learners(&mut cluster, 1, new).await;
    change_voters(&cluster, 1, &[&[1], new].concat(), "grown").await;
    cluster.converge().await;
    cluster
}

async fn restart(cluster: &mut Cluster, id: u64, tweak: Tweak) {
    cluster.stop(id).await;
    cluster.tweak = tweak;
    cluster.start(id).await;
}

fn missing(cluster: &Cluster, id: u64) -> u64 {
    cluster.node(id).history().missing_entries()
}

async fn wait_until_complete(cluster: &Cluster, id: u64) {
    eventually("the history is complete", async || (missing(cluster, id) == 0).then_some(())).await;
}

fn files(cluster: &Cluster, id: u64, folder: &str, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(cluster.data_dir(id).join(folder)).unwrap();
    let mut paths: Vec<_> = paths.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension() == Some(extension.as_ref()));
    paths.sort();
    paths
}

/// Why the stopped node `id` does not start. Waits for the end of the node's last process.
async fn start_error(cluster: &Cluster, id: u64, expected: &str) {
    eventually(expected, async || {
        let config = cluster.config(id, &cluster.data_dir(id));
        let started = Replica::start(config, cluster.links.dialer(id)).await;
        started.err().expect("the start succeeded").to_string().contains(expected).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_votes_at_once_and_counts_as_a_copy_only_after_its_fetch() {
    let mut cluster = with_partial_voters(&[2]).await;
    let lacked = missing(&cluster, 2);
    assert!(lacked > 20 && files(&cluster, 2, "audit", "seg").len() <= 2);
    // Both voters are needed for a commit.
    cluster.commit(2, 100).await;
    restart(&mut cluster, 2, STALLED).await;
    cluster.commit(2, 101).await;
    let (size, _) = cluster.converge().await;
    let node = cluster.node(2);
    assert!(matches!(node.chain_entries(0, size), Err(AuditLogError::NotFetched { .. })));
    assert_eq!(node.chain_entries(lacked, size).unwrap().len() as u64, size - lacked);
    let survey = node.survey_history(&[1, 2, 9], Instant::now() + Duration::from_secs(1)).await;
    let copies: Vec<_> = survey.0.iter().map(|(_, copy)| *copy).collect();
    assert_eq!((copies, survey.has_majority()), (vec![Complete, Partial(lacked), Unknown], false));

    restart(&mut cluster, 2, FAST).await;
    assert!(cluster.node(1).survey_history(&[1, 2], soon()).await.has_majority());
    restart(&mut cluster, 2, STALLED).await;
    assert_eq!(missing(&cluster, 2), 0);
    cluster.converge().await;
    let contents = |id| files(&cluster, id, "audit", "seg").into_iter().map(|it| fs::read(it).ok());
    assert!(contents(2).eq(contents(1)));
    assert!(files(&cluster, 2, "snapshot", "gaps").is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn below_the_feature_level_a_new_node_fetches_everything_first() {
    let mut cluster = Cluster::at_level(Feature::PartialHistory.level() - 1, 1, STALLED).await;
    age(&cluster, 1).await;
    add_learners(&mut cluster, 1, &[2]).await;
    cluster.converge().await;
    assert_eq!(all_chain_entries(cluster.node(2)).len(), 31);
}

/// Only node 1 has the entries between the log of node 2 and the newest segments.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partial_leader_brings_up_a_laggard_and_a_new_node() {
    let mut cluster = with_partial_voters(&[2, 3]).await;
    cluster.commit(1, 99).await;
    cluster.stop(2).await;
    age(&cluster, 1).await;
    add_learners(&mut cluster, 1, &[4, 5]).await;
    change_voters(&cluster, 1, &[1, 2, 3, 4, 5], "five").await;
    cluster.converge().await;
    for id in [4, 5] {
        // A node commits, and sends snapshots, only after its state check.
        cluster.commit(id, id).await;
        let built = async || cluster.node(id).counters().snapshots_built.get().checked_sub(1);
        eventually("a snapshot that names the new voter", built).await;
    }
    cluster.stop(1).await;
    cluster.stop(3).await;
    cluster.start(2).await;
    cluster.commit(2, 100).await;
    assert_eq!(cluster.node(2).history().missing.len(), 2);
    add_learners(&mut cluster, 4, &[6]).await;
    cluster.commit(6, 101).await;

    restart(&mut cluster, 2, FAST).await;
    let failure = eventually("a failure", async || cluster.node(2).history_fetch_failure()).await;
    assert!(failure.contains("node-4: this node does not have the segment"), "{failure}");
    cluster.start(1).await;
    wait_until_complete(&cluster, 2).await;
    cluster.converge().await;
    assert_eq!(all_chain_entries(cluster.node(2)), all_chain_entries(cluster.node(1)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_segment_cannot_pass_as_a_gap() {
    let mut cluster = with_partial_voters(&[2]).await;
    age(&cluster, 1).await;
    // Node 3 has the same snapshot as node 2, with a longer gap.
    add_learners(&mut cluster, 1, &[3]).await;
    cluster.converge().await;
    restart(&mut cluster, 2, SEALED).await;
    cluster.node(2).set_disk_key(key(7)).unwrap();
    let source = Source::Disk { dir: cluster.data_dir(2), domain_id: DOMAIN, raft_id: 2 };
    cluster.stop(2).await;
    cluster.stop(3).await;
    let only = |id, extension| files(&cluster, id, "snapshot", extension).pop().unwrap();
    let (snapshot, list, longer_list) = (only(2, "snap"), only(2, "gaps"), only(3, "gaps"));
    let alone = |file: &PathBuf| Source::Snapshot {
        file: file.clone(),
        audit: cluster.data_dir(2).join("audit"),
    };
    assert!(read(&alone(&snapshot)).await.unwrap().is_authentic(&[key(7)]));

    fs::remove_file(&files(&cluster, 2, "audit", "seg")[0]).unwrap();
    start_error(&cluster, 2, "does not match the chain").await;
    fs::copy(&longer_list, &list).unwrap();
    start_error(&cluster, 2, ".gaps is damaged").await;
    let stem = |path: &PathBuf| path.file_stem().unwrap().to_str().unwrap().to_owned();
    let forged = snapshot.to_str().unwrap().replace(&stem(&list), &stem(&longer_list)).into();
    fs::rename(&snapshot, &forged).unwrap();
    fs::rename(&list, list.with_file_name(longer_list.file_name().unwrap())).unwrap();
    assert!(read(&source).await.is_ok(), "only the MAC can tell");
    assert!(!read(&alone(&forged)).await.unwrap().is_authentic(&[key(7)]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_knows_what_a_partial_disk_lacks_and_copied_files_close_the_gap() {
    let mut cluster = with_partial_voters(&[2]).await;
    let (lacked, (size, _)) = (missing(&cluster, 2), cluster.converge().await);
    cluster.stop(2).await;
    let source = Source::Disk { dir: cluster.data_dir(2), domain_id: DOMAIN, raft_id: 2 };
    let contents = eventually("the log is closed", async || read(&source).await.ok()).await;
    assert_eq!(contents.missing_audit, std::slice::from_ref(&(0..lacked)));
    let mut indexes = Vec::new();
    read_history(&source, &contents, |entry| indexes.push(entry.index)).await.unwrap();
    assert!(indexes.into_iter().eq(lacked..size));
    let dir = cluster.data_dir(11);
    let raft_id = rebuild(&source, &contents, &dir, cluster.peer(2), key(3)).await.unwrap();
    let rebuilt = read(&Source::Disk { dir, domain_id: DOMAIN, raft_id }).await.unwrap();
    assert_eq!(rebuilt.missing_audit, contents.missing_audit);

    for file in files(&cluster, 1, "audit", "seg") {
        let copy = cluster.data_dir(2).join("audit").join(file.file_name().unwrap());
        fs::copy(&file, copy).unwrap();
    }
    let contents = read(&source).await.unwrap();
    assert_eq!(contents.missing_audit, []);
    rebuild(&source, &contents, &cluster.data_dir(12), cluster.peer(2), key(3)).await.unwrap();
    assert_eq!(files(&cluster, 12, "audit", "seg").len(), files(&cluster, 1, "audit", "seg").len());

    cluster.start(2).await;
    assert_eq!(missing(&cluster, 2), 0);
    let is_gone = async || files(&cluster, 2, "snapshot", "gaps").is_empty().then_some(());
    eventually("the snapshot names no gap", is_gone).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_start_only_a_survey_reads_the_whole_history() {
    let mut cluster = Cluster::empty(SEALED);
    let open = |node: &Replica| {
        node.set_disk_key(key(7)).unwrap();
        node.set_participating(true);
    };
    cluster.start(1).await;
    open(cluster.node(1));
    cluster.node(1).initialize(BTreeMap::from([(1, cluster.peer(1))])).await.unwrap();
    raise_level(cluster.node(1), FEATURE_LEVEL).await;
    age(&cluster, 1).await;
    cluster.stop(1).await;
    cluster.start(1).await;
    let node = cluster.node(1);
    assert!(matches!(node.chain_entries(0, 1), Err(AuditLogError::Unchecked)));
    open(node);
    cluster.commit(1, 100).await;

    let (segments, unverified) = (node.audit_segments(), node.history().unverified_entries);
    assert_eq!(unverified, segments.iter().rfind(|it| it.1.start < 31).unwrap().1.start + 1);
    let (_, second) = segments[1].clone();
    assert_eq!(node.chain_entries(second.start, second.start + 1).unwrap().len(), 1);
    assert_eq!(node.history().unverified_entries, unverified - (second.end - second.start));
    assert!(node.survey_history(&[1], soon()).await.has_majority());
    assert_eq!(node.history().unverified_entries, 0);

    fs::remove_file(&files(&cluster, 1, "audit", "seg")[1]).unwrap();
    let (survey, reason) = tokio::join!(
        node.survey_history(&[1], Instant::now() + Duration::from_secs(1)),
        node.stopped()
    );
    assert!(!survey.has_majority() && reason.contains("02.seg was removed"), "{reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_node_installs_with_a_gap_and_keeps_what_it_has_acknowledged() {
    let mut cluster = Cluster::initialized(3, STALLED).await;
    cluster.converge().await;
    let leader = cluster.node(1).status().leader.unwrap();
    let away = leader % 3 + 1;
    for number in 0..8 {
        cluster.commit(leader, number).await;
    }
    let (size, _) = cluster.converge().await;
    cluster.stop(away).await;
    age(&cluster, leader).await;
    age(&cluster, leader).await;

    cluster.start(away).await;
    cluster.commit(away, 100).await;
    let gaps = cluster.node(away).history().missing;
    assert!(gaps.len() == 1 && gaps[0].start >= size && gaps[0].end > size + 50, "{gaps:?}");
    restart(&mut cluster, away, FAST).await;
    wait_until_complete(&cluster, away).await;
    cluster.converge().await;
    assert_eq!(all_chain_entries(cluster.node(away)), all_chain_entries(cluster.node(leader)));
}
