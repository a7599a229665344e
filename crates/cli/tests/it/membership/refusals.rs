//! A refused change of the members leaves the members, the root key and the data as they were.

use std::fs;

use conclave_proto::v1::RemoveNodeRequest;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::harness::keys::key_and_ciphertext;
use crate::harness::{Cluster, LONG, json, load, run, run_with_input, wait_for};

/// Asserts that the members and the root key are those of the init, and that each member decrypts.
fn assert_unchanged(cluster: &Cluster, ciphertext: &[u8]) {
    let status = cluster.status_at("n1").unwrap();
    assert_eq!(status["nodes"].as_array().unwrap().len(), cluster.nodes.len(), "{status}");
    assert_eq!((&status["share_epoch"], &status["pending_epoch"]), (&1.into(), &Value::Null));
    for id in cluster.nodes.iter().map(|node| node.id.as_str()) {
        let opened = run_with_input(cluster.cli_at(id).arg("decrypt"), ciphertext);
        assert_eq!(opened.stdout, b"secret", "{id}");
    }
}

/// An older program sends this request, and would report that all keys are replaced.
#[test]
#[ignore = "long: a further fault"]
fn the_removal_of_a_stolen_node_without_approvals_removes_nothing() {
    let cluster = Cluster::start(2);
    let (_, ciphertext) = key_and_ciphertext(&cluster);
    let request =
        RemoveNodeRequest { name: "n2".to_owned(), compromised: true, ..Default::default() };
    let refused = Runtime::new().unwrap().block_on(async {
        let client = load::client(&cluster, 0, LONG);
        client.remove_node(request).await.map(drop).unwrap_err().to_string()
    });
    assert!(refused.contains("needs the approvals of operators"), "{refused}");
    assert_unchanged(&cluster, &ciphertext);
}

/// Without its start code, n2 would get no share of the new root key.
#[test]
#[ignore = "long: a further fault"]
fn the_removal_of_a_stolen_node_needs_the_start_code_of_every_open_member() {
    let mut cluster = Cluster::start(3);
    let (_, ciphertext) = key_and_ciphertext(&cluster);
    cluster.set_endpoints(&["n1"]);
    let shares = tempfile::tempdir_in(cluster.dir.path()).unwrap();
    let mut remove = cluster.remove_compromised_command("n3", shares.path());
    remove.env("CONCLAVE_START_CODES", cluster.node("n1").start_code_file());
    let refused = json(&mut remove).unwrap_err();
    assert!(refused.contains("without it n2 would get no share"), "{refused}");
    assert_eq!(fs::read_dir(shares.path()).unwrap().count(), 0, "operator shares were given out");
    assert_unchanged(&cluster, &ciphertext);
}

/// n3 has missed its removal, and somebody has emptied only a part of its data directory. With its
/// old enrolment key, the members would refuse n3 before they call it.
#[test]
#[ignore = "long: a further fault"]
fn a_node_that_still_holds_a_membership_is_not_added_and_keeps_its_share() {
    let mut cluster = Cluster::start(3);
    cluster.kill("n3");
    cluster.set_endpoints(&["n1", "n2"]);
    run(cluster.cli().args(["--timeout", "60", "node", "remove", "n3"]));
    fs::remove_file(cluster.node("n3").data_dir.join("enrolment")).unwrap();
    cluster.restart("n3");
    let share = cluster.share_dir("n3").join("1");
    let before = fs::read(&share).unwrap();

    let refused = json(&mut cluster.add_command(&["n3"])).unwrap_err();
    assert!(refused.contains("n3 did not confirm its admission"), "{refused}");
    wait_for("the cause in the log of n3", LONG, || {
        cluster.log_of("n3").contains("still holds a membership").then_some(())
    });
    assert_eq!(fs::read(&share).unwrap(), before);
    assert_eq!(cluster.own_status("n3").unwrap()["state"], "sealed");
    let nodes = cluster.nodes_at("n1").unwrap();
    assert!(!nodes.iter().any(|it| it["id"] == "n3" && it["role"] == "voter"), "{nodes:?}");
}
