//! Archived segments leave every disk. Lagging nodes, restarts and recoveries work without them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use crate::common::{Cluster, DOMAIN, encrypted_entry, eventually, soon};
use conclave_crypto::Key;
use conclave_replica::recovery::{Source, read, rebuild};
use conclave_replica::{AuditLogError, Replica, TxnOutcome};
use conclave_store::{AuditStart, TxnBody};

fn segment_files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let files = fs::read_dir(dir.join("audit")).unwrap().map(|entry| entry.unwrap());
    let name = |file: &fs::DirEntry| file.file_name().into_string().unwrap();
    files.filter_map(|file| Some((name(&file), fs::read(file.path()).ok()?))).collect()
}

/// Commits `segment` as the start of the kept history, and returns the segment's first index.
async fn archive_before(node: &Replica, segment: u64) -> u64 {
    let end = node.audit_segments().into_iter().find(|found| found.0 == segment).unwrap().1.start;
    let mut head = node.view().audit_start().unwrap().head;
    for entry in node.chain_entries(head.size, end).unwrap() {
        head.verify_and_append(&entry).unwrap();
    }
    let writes = vec![AuditStart { segment, head }.to_write()];
    let body = TxnBody { writes, ..TxnBody::new(node.now_ms().unwrap(), encrypted_entry(0)) };
    assert!(matches!(node.propose(body, soon()).await, Ok(TxnOutcome::Committed(_))));
    end
}

async fn wait_until_removed(cluster: &Cluster, id: u64, segment: u64) {
    let oldest = || segment_files(&cluster.data_dir(id)).into_keys().next();
    let name = format!("{segment:016x}.seg");
    eventually("the archived files are gone", async || oldest().filter(|it| *it == name)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_missed_an_archiving_catches_up_by_snapshot() {
    let mut cluster = Cluster::initialized(3, |config| config.segment_bytes = 1_000).await;
    // The laggard's log ends first before the new start, and then after the new start.
    for (round, segment) in [(0, 5), (1, 6)] {
        cluster.commit(1, round).await;
        cluster.converge().await;
        cluster.stop(3).await;
        for number in 0..40 {
            cluster.commit(1, number).await;
        }
        let first = archive_before(cluster.node(1), segment).await;
        for id in [1, 2] {
            wait_until_removed(&cluster, id, segment).await;
            let node = cluster.node(id);
            let index = node.status().snapshot_index.unwrap();
            eventually("the log is purged", async || {
                node.purge_log(index).await.unwrap();
                (node.status().purged_index >= Some(index)).then_some(())
            })
            .await;
        }
        for _ in 0..2 {
            cluster.start(3).await;
            cluster.commit(3, 99).await;
            let (size, _) = cluster.converge().await;
            eventually("the history is complete", async || {
                cluster.node(3).history().missing.is_empty().then_some(())
            })
            .await;
            wait_until_removed(&cluster, 3, segment).await;
            assert!(segment_files(&cluster.data_dir(3)) == segment_files(&cluster.data_dir(1)));
            let node = cluster.node(3);
            eventually("the scrub has ended", async || node.chain_entries(first, size).ok()).await;
            assert!(matches!(node.chain_entries(0, 1), Err(AuditLogError::Archived { .. })));
            cluster.stop(3).await;
        }
        cluster.start(3).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_needs_exactly_the_segments_that_are_not_archived() {
    let mut cluster = Cluster::initialized(1, |config| config.segment_bytes = 1_000).await;
    for number in 0..40 {
        cluster.commit(1, number).await;
    }
    let (dir, peer) = (cluster.data_dir(1), cluster.peer(1));
    let before = segment_files(&dir);
    archive_before(cluster.node(1), 3).await;
    wait_until_removed(&cluster, 1, 3).await;
    cluster.stop(1).await;
    let kept = segment_files(&dir);

    let source = Source::Disk { dir: dir.clone(), domain_id: DOMAIN, raft_id: 1 };
    let recover = async |number| {
        let (to, key) = (cluster.data_dir(number), Key::from_array(Box::new([3; 32])));
        let rebuilt = rebuild(&source, &read(&source).await.unwrap(), &to, peer.clone(), key).await;
        rebuilt.map(|_| segment_files(&to))
    };
    assert!(recover(11).await.unwrap() == kept);
    for (name, bytes) in before.iter().take(2) {
        fs::write(dir.join("audit").join(name), bytes).unwrap();
    }
    assert!(recover(12).await.unwrap() == kept, "archived files may still be present");
    fs::remove_file(dir.join("audit").join(kept.keys().next().unwrap())).unwrap();
    assert!(recover(13).await.is_err(), "a thief has removed one more segment");
}
