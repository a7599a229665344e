//! A node's certificates end with its membership, so that a join token alone makes no member.

use std::fs;

use serde_json::json;

use super::{
    certify_node, configure_machine, delete_ca_key, enable_ca, lose_disk, path, start, state_of,
    with_shares,
};
use crate::certificates::nodes::configured;
use crate::harness::certificates::{assert_fails, succeed};
use crate::harness::{Cluster, LONG, NodeInfo, configure_spare_node, run, wait_for};

#[test]
#[ignore = "long: waits"]
fn a_removal_revokes_the_used_certificate_but_a_new_disk_does_not() {
    let mut cluster = start(3);
    let used = certify_node(&cluster, "n4", "n4");
    configure_machine(&mut cluster, "n4");
    cluster.restart("n4");
    run(&mut cluster.add_command(&["n4"]));
    lose_disk(&mut cluster, "n4");
    cluster.restart("n4");
    run(&mut cluster.replace_command("n4"));
    cluster.wait_state("n4", "open");
    assert_eq!(state_of(&cluster, &used), "valid");

    let unused = certify_node(&cluster, "n4", "next");
    cluster.stop_process("n4");
    for _attempt in 0..2 {
        let removed = succeed(&cluster, "node remove n4 --timeout 120");
        assert_eq!(removed["revoked_serials"], json!([used]));
    }
    assert_eq!(state_of(&cluster, &used), "revoked");
    assert_eq!(state_of(&cluster, &unused), "valid");
    cluster.continue_process("n4");
    cluster.wait_state("n4", "sealed");

    lose_disk(&mut cluster, "n4");
    cluster.restart("n4");
    assert_fails(cluster.add_command(&["n4"]), 1, "is revoked");
    cluster.kill("n4");
    for file in ["n4.pem", "n4.key"] {
        fs::rename(path(&cluster, "next").join(file), path(&cluster, "n4").join(file)).unwrap();
    }
    cluster.restart("n4");
    run(&mut cluster.add_command(&["n4"]));
    cluster.wait_state("n4", "open");

    // The leaving node passes the command on.
    cluster.set_endpoints(&["n4"]);
    let removed = succeed(&cluster, "node remove n4 --timeout 120");
    assert!(removed["revoked_serials"].as_array().unwrap().contains(&json!(unused)), "{removed}");
    cluster.set_endpoints(&["n1"]);
    assert_eq!(state_of(&cluster, &unused), "revoked");
}

#[test]
#[ignore = "long: waits"]
fn a_machine_that_another_key_has_replaced_is_revoked_and_wipes_its_keys() {
    let mut cluster = Cluster::start(3);
    // The other nodes see the first certificate of n3, before n3 renews it.
    cluster.status_at("n3").unwrap();
    enable_ca(&cluster);
    delete_ca_key(&cluster);
    let old = configured(&cluster, "n3").serial().to_owned();
    let new = certify_node(&cluster, "n3", "successor");
    let successor = configure_spare_node(&cluster.pki(), &path(&cluster, "successor"), "n3");
    let replace = format!("node replace n3={} --timeout 120", successor.peer);
    let start_code = successor.start_code_file();
    // Its start code comes last, and so counts.
    cluster.nodes.push(NodeInfo { id: "successor".to_owned(), ..successor });
    cluster.launch("successor", &[]);
    wait_for("the start code", LONG, || start_code.exists().then_some(()));

    cluster.stop_process("n3");
    cluster.set_endpoints(&["n1", "n2"]);
    run(&mut with_shares(&cluster, &replace));
    assert_eq!(state_of(&cluster, &old), "revoked");
    assert_eq!(state_of(&cluster, &new), "valid");
    cluster.continue_process("n3");
    cluster.wait_state("n3", "sealed");
}
