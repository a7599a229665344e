//! A sweep takes a deleted record out of all files of a replica, which goes on serving.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_replica::{Replica, TxnOutcome};
use conclave_store::{TxnBody, View, Write};
use tokio::time::timeout;

use crate::common::disk::{has_marker, marker};
use crate::common::{Cluster, TIMEOUT, commit, encrypted_entry, eventually, record, soon};

/// The numbers of two records and of their markers. [`commit`] writes only lower ones.
const DELETED: u64 = 1_000;
const KEPT: u64 = 1_001;

async fn write(node: &Replica, writes: Vec<Write>) {
    eventually("the write commits", async || {
        let now_ms = node.now_ms()?;
        let body = TxnBody { writes: writes.clone(), ..TxnBody::new(now_ms, encrypted_entry(1)) };
        matches!(node.propose(body, soon()).await, Ok(TxnOutcome::Committed(_))).then_some(())
    })
    .await;
}

/// Whether a file at or below `path` has the marker. The replica may remove files meanwhile.
fn holds(path: &Path, number: u64) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| holds(&entry.path(), number)),
        Err(_) => fs::read(path).is_ok_and(|file| has_marker(&file, number)),
    }
}

/// The names in a node's directory under which the marker is.
async fn places(cluster: &Cluster, id: u64, number: u64) -> BTreeSet<String> {
    let dir = cluster.data_dir(id);
    let search = move || {
        let entries = fs::read_dir(dir).unwrap().flatten();
        let found = entries.filter(|entry| holds(&entry.path(), number));
        found.map(|entry| entry.file_name().into_string().unwrap()).collect::<BTreeSet<_>>()
    };
    tokio::task::spawn_blocking(search).await.unwrap()
}

/// Deletes a record, once it is in the log, the snapshot and the index of each node.
async fn spread_and_delete(cluster: &Cluster) {
    let leader = cluster.node(cluster.leader().await);
    write(leader, [DELETED, KEPT].map(|it| Write::put(record(it), marker(it))).into()).await;
    cluster.converge().await;
    for &id in cluster.nodes.keys() {
        let node = cluster.node(id);
        drop(node.snapshot_from(node.status().applied_index, soon()).await.unwrap());
        eventually("three places have the record", async || {
            (places(cluster, id, DELETED).await.len() == 3).then_some(())
        })
        .await;
    }
    write(leader, vec![Write::delete(record(DELETED))]).await;
    cluster.converge().await;
}

fn assert_records(node: &Replica) {
    let blobs = [DELETED, KEPT].map(|it| node.view().blob(&record(it)).unwrap());
    assert_eq!(blobs.map(|blob| blob.map(|it| it.to_vec())), [None, Some(marker(KEPT))]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn under_writes_a_sweep_leaves_no_deleted_record_and_no_follower_needs_a_snapshot() {
    let mut cluster = Cluster::initialized(3, |_| {}).await;
    spread_and_delete(&cluster).await;
    let leader = cluster.node(cluster.leader().await).clone();
    let is_done = Arc::new(AtomicBool::new(false));
    let stops = is_done.clone();
    let writer = tokio::spawn(async move {
        let mut number = 1;
        while !stops.load(Ordering::Relaxed) {
            number += 1;
            commit(&leader, number).await;
        }
    });
    for id in 1..=3 {
        timeout(TIMEOUT, cluster.node(id).sweep_files()).await.unwrap().unwrap();
        assert_eq!(places(&cluster, id, DELETED).await, BTreeSet::new(), "node {id}");
        assert_eq!(places(&cluster, id, KEPT).await.len(), 2, "the snapshot and the index");
        assert_records(cluster.node(id));
    }
    is_done.store(true, Ordering::Relaxed);
    writer.await.unwrap();
    cluster.converge().await;
    for id in 1..=3 {
        assert_eq!(cluster.node(id).counters().snapshots_installed.get(), 0, "node {id}");
    }

    for id in 1..=3 {
        cluster.crash(id).await;
    }
    for id in 1..=3 {
        cluster.start(id).await;
    }
    cluster.commit(cluster.leader().await, 1).await;
    cluster.converge().await;
    (1..=3).for_each(|id| assert_records(cluster.node(id)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sweep_waits_for_the_reader_of_an_old_snapshot() {
    let cluster = Cluster::initialized(1, |_| {}).await;
    spread_and_delete(&cluster).await;
    let node = cluster.node(1);
    let reader = node.snapshot_from(0, soon()).await.unwrap();
    let sweeping = node.clone();
    let mut sweep = tokio::spawn(async move { sweeping.sweep_files().await });
    eventually("no file with a name has the record", async || {
        places(&cluster, 1, DELETED).await.is_empty().then_some(())
    })
    .await;
    assert!(timeout(Duration::from_millis(500), &mut sweep).await.is_err());
    drop(reader);
    timeout(TIMEOUT, sweep).await.unwrap().unwrap().unwrap();

    // A second sweep has nothing new to purge.
    timeout(TIMEOUT, node.sweep_files()).await.unwrap().unwrap();
    assert_records(node);
}
