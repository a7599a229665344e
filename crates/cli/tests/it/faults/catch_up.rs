//! A node catches up after downtime, from the log or from a snapshot.

use std::time::{Duration, Instant};

use crate::harness::traffic::encrypt_often;
use crate::harness::{Cluster, faults, json, run, wait_for};

/// The number of log entries that the node misses. The soak test uses 10,000.
const ENTRIES: (&str, u64) = ("CONCLAVE_MISSED_ENTRIES", 2_000);
/// Long enough for a debug build on a busy machine.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);

fn entries() -> u64 {
    faults::count(ENTRIES.0, ENTRIES.1)
}

/// Kills a follower, writes entries, restarts the follower and waits for the catch-up. Returns the
/// follower's name.
fn miss_and_return(cluster: &mut Cluster, at_once: usize) -> String {
    let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    let key = created["key_id"].as_str().unwrap().to_owned();
    let away = cluster.follower();
    let up: Vec<String> =
        cluster.nodes.iter().map(|node| node.id.clone()).filter(|id| *id != away).collect();
    let up: Vec<&str> = up.iter().map(String::as_str).collect();
    cluster.kill(&away);
    let entries = entries();
    let began = Instant::now();
    encrypt_often(cluster, &key, &up, entries, at_once);
    eprintln!("{entries} entries in {:?}", began.elapsed());

    let began = Instant::now();
    cluster.restart(&away);
    let wanted = cluster.own_status(up[0]).unwrap()["audit_size"].as_u64().unwrap();
    assert!(wanted > entries);
    cluster.unseal(&away);
    wait_for("the node to have caught up", CATCH_UP_TIMEOUT, || {
        (cluster.own_status(&away)?["audit_size"].as_u64()? >= wanted).then_some(())
    });
    eprintln!("caught up in {:?}", began.elapsed());
    cluster.wait_same_head(&["n1", "n2", "n3"]);
    let verified = json(cluster.cli().args(["--output", "json", "audit", "verify"])).unwrap();
    assert_eq!(verified["verified"], true, "{verified}");
    assert_eq!(verified["voters_agreeing"], 3, "{verified}");
    away
}

#[test]
#[ignore = "long: sustained load"]
fn a_node_that_was_away_catches_up_by_log() {
    let mut cluster = Cluster::start(3);
    let away = miss_and_return(&mut cluster, 64);
    assert!(!cluster.log_of(&away).contains("a snapshot was installed"));
}

#[test]
#[ignore = "long: sustained load"]
fn a_node_that_was_away_catches_up_by_snapshot() {
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", "100"]);
    // Low concurrency gives small batches and many log entries, so the leader purges far beyond the
    // follower's log.
    let away = miss_and_return(&mut cluster, 4);
    assert!(cluster.log_of(&away).contains("a snapshot was installed"));

    // The follower has the complete audit log and can produce a valid export.
    let out = cluster.dir.path().join("log.jsonl");
    run(cluster.cli_at(&away).args(["--timeout", "120", "audit", "export", "--out"]).arg(&out));
    let mut verify = cluster.cli_at(&away);
    verify.args(["--output", "json", "audit", "verify", "--in"]).arg(&out);
    let verified = json(&mut verify).unwrap();
    assert!(verified["size"].as_u64().unwrap() > entries(), "{verified}");
}
