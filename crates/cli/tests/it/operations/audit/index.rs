//! Searches with the index, on a real node. `audit/tests/it/index.rs` has the cases of the format.

use std::fs;

use serde_json::Value;

use super::{auditor, create_key};
use crate::harness::tls::Metrics;
use crate::harness::traffic::{add_large_entries, encrypt_often};
use crate::harness::{Cluster, LONG, run, wait_for};

/// The entries of the smallest file of the index.
const FILE_ENTRIES: u64 = 4_096;

fn metric(cluster: &Cluster, name: &str) -> u64 {
    Metrics::of(cluster, "n1").value(&format!("conclave_audit_{name}"))
}

fn wait_for_index(cluster: &Cluster) {
    wait_for("a complete index", LONG, || {
        (metric(cluster, "index_lag_entries") == 0).then_some(())
    });
}

fn indexes(listed: &Value) -> Vec<u64> {
    let entries = listed["entries"].as_array().unwrap().iter();
    entries.map(|entry| entry["index"].as_u64().unwrap()).collect()
}

/// Runs a command. Returns its output, and the number of entries that the node has read for it.
fn measure(cluster: &Cluster, line: &str) -> (Value, u64) {
    let before = metric(cluster, "scanned_entries_total");
    let output = run(cluster.cli().args(["--output", "json"]).args(line.split(' ')));
    (serde_json::from_slice(&output).unwrap(), metric(cluster, "scanned_entries_total") - before)
}

#[test]
#[ignore = "long: sustained load"]
fn searches_read_few_entries_and_a_damaged_index_changes_no_answer() {
    let mut cluster = Cluster::start(1);
    let command = |line: &str| drop(run(cluster.cli().args(line.split(' '))));
    command("key create --alias cold --request-id first-key");
    command("alias create colder --key cold");
    encrypt_often(&cluster, "alias/colder", &["n1"], 10, 1);
    encrypt_often(&cluster, &create_key(&cluster), &["n1"], FILE_ENTRIES, 64);
    command("operator rotate-domain-key");
    wait_for_index(&cluster);

    let by_key = "audit list --key cold --action Encrypt";
    let expected = measure(&cluster, by_key).0;
    assert_eq!(indexes(&expected).len(), 10);
    let time = conclave_audit::Utc(expected["entries"][0]["time_ms"].as_u64().unwrap());
    let assert_indexed = |cluster: &Cluster| {
        for (line, is_found, searches) in [
            (by_key, true, 5),
            ("audit list --request-id first-key", true, 1),
            ("policy explain first-key", true, 1),
            (&format!("audit list --until {time}"), true, 1),
            ("audit list --principal nobody", false, 3),
        ] {
            let (found, scanned) = measure(cluster, line);
            assert_eq!(!found["entries"][0].is_null(), is_found, "{line}");
            // The first block, and the newest entries, for each search of the command.
            assert!(scanned <= (1 + 2 * searches) * 256, "{line} has read {scanned} entries");
        }
    };
    assert_indexed(&cluster);

    // A start reads the index, and not the history.
    cluster.kill("n1");
    cluster.restart("n1");
    cluster.open_all(&["n1"]);
    wait_for_index(&cluster);
    assert!(metric(&cluster, "indexed_entries_total") < FILE_ENTRIES);
    assert_eq!(metric(&cluster, "index_rebuilds_total"), 0);

    let file = cluster.domain_dir("n1").join("audit-index/1-0000000000000000.run");
    let mut changed = fs::read(&file).unwrap();
    changed.iter_mut().skip(100).step_by(500).for_each(|byte| *byte ^= 1);
    for (rebuilds, content) in (1..).zip([Some(changed), None]) {
        match content {
            Some(content) => fs::write(&file, content).unwrap(),
            None => fs::remove_dir_all(file.parent().unwrap()).unwrap(),
        }
        assert_eq!(measure(&cluster, by_key).0, expected);
        assert_eq!(metric(&cluster, "index_rebuilds_total"), rebuilds);
        wait_for_index(&cluster);
        // The merge that writes the file follows the last block.
        wait_for("the rebuilt file", LONG, || file.exists().then_some(()));
    }
    assert_indexed(&cluster);
    assert_eq!(measure(&cluster, "audit verify").1, 0);
}

#[test]
#[ignore = "long: sustained load"]
fn a_listing_beyond_the_memory_of_the_client_is_complete_and_in_order() {
    let cluster = Cluster::start(1);
    let key = create_key(&cluster);
    add_large_entries(&cluster, &key, &["n1"], 2_201);
    let listed = auditor(&cluster, "list --action Encrypt --limit 2200");
    let (found, newest) = (indexes(&listed), auditor(&cluster, "list --action Encrypt --limit 1"));
    assert!(
        found.len() == 2_200 && found.is_sorted_by(|a, b| a < b) && listed["truncated"] == true
    );
    assert_eq!(listed["entries"][2_199], newest["entries"][0]);
    assert_eq!(indexes(&auditor(&cluster, "list --action ListAudit")).len(), 4, "two searches");
}
