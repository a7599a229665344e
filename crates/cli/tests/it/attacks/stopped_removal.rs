//! An attacker stops a removal before the new root key is committed. Here, missing HSM tokens stop
//! the dealing.

use conclave_hsm_faults::softhsm;

use crate::harness::{Cluster, LONG, json, spare_node, wait_for};

fn try_remove(cluster: &Cluster, name: &str) -> Result<(), String> {
    json(cluster.cli_at("n1").args(["--output", "json", "--timeout", "6", "node", "remove", name]))
        .map(drop)
}

/// The admission of n2 broke off, so n2 may have the root key.
#[test]
#[ignore = "long: a further attack"]
fn a_retried_removal_succeeds_only_with_a_new_root_key() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(1);
    let node = spare_node(&cluster.pki(), &cluster.dir.path().join("n2"), "n2");
    let config = std::fs::read_to_string(&node.config).unwrap();
    std::fs::write(&node.config, format!("domain = \"{}\"\n{config}", "1".repeat(32))).unwrap();
    cluster.nodes.push(node);
    cluster.restart("n2");
    assert!(!cluster.add_command(&["n2"]).output().unwrap().status.success());

    cluster.tokens("n1").remove_tokens();
    let refused = try_remove(&cluster, "n2").unwrap_err();
    assert!(refused.contains("are ready for a new root key"), "{refused}");
    cluster.tokens("n1").restore_tokens();
    wait_for("the removal", LONG, || try_remove(&cluster, "n2").ok());
    assert_ne!(cluster.status_at("n1").unwrap()["share_epoch"], 1);
}

/// Four nodes have the threshold 3, and three nodes the threshold 2. Only n1 stores a new share.
#[test]
#[ignore = "long: a further attack"]
fn the_status_shows_the_lower_threshold_of_a_removal_until_its_shares_are_deleted() {
    if !softhsm::ready() {
        return;
    }
    let cluster = Cluster::start_with_hsms(4);
    let detail = || Some(cluster.own_status("n1")?["detail"].as_str().unwrap_or("").to_owned());
    let is_lower = || detail().is_some_and(|it| it.contains("lowered the share threshold"));
    ["n2", "n3"].iter().for_each(|id| cluster.tokens(id).remove_tokens());
    // The dealer waits for the answer of n3.
    cluster.stop_process("n3");
    std::thread::scope(|scope| {
        let removal = scope.spawn(|| try_remove(&cluster, "n4"));
        wait_for("the warning", LONG, || is_lower().then_some(()));
        cluster.continue_process("n3");
        removal.join().unwrap().unwrap_err();
    });
    wait_for("the shares of the failed removal to go", LONG, || {
        (cluster.shares_of("n1").len() == 1 && !is_lower()).then_some(())
    });
}
