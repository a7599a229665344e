//! A new disk, and new machines.

use std::fs;

use super::{
    certify_node, configure_machine, delete_ca_key, enable_ca, lose_disk, path, start, with_shares,
};
use crate::certificates::nodes::{check_start, configure_ending, wait_expired, wait_successor};
use crate::harness::certificates::succeed;
use crate::harness::{Cluster, run};

#[test]
#[ignore = "long: waits"]
fn a_node_with_a_new_disk_prints_the_commands_that_replace_its_expired_certificate() {
    let mut cluster = Cluster::start(3);
    enable_ca(&cluster);
    let configured = configure_ending(&cluster, "n3", 10);
    wait_successor(&cluster, "n3", &configured);
    delete_ca_key(&cluster);
    wait_expired(&configured);
    lose_disk(&mut cluster, "n3");

    let advice = check_start(&cluster, "n3").unwrap_err();
    let issue = "pki issue node n3 --dir pki --request new/n3.csr --out new --host 127.0.0.1 --region local";
    let follow = |line: &str| {
        assert!(advice.contains(&format!("conclave {line}")), "{line}: {advice}");
        succeed(&cluster, line);
    };
    follow("pki request n3 --dir new");
    follow(&format!("{issue} --save-change n3.json"));
    let approve = |share| {
        let mut approve = cluster.cli();
        approve.args(["operator", "approve", "--identity-change"]).arg(path(&cluster, "n3.json"));
        run(approve.arg("--share-file").arg(cluster.share_file(share)))
    };
    fs::write(path(&cluster, "approvals"), [1, 2, 3].map(approve).concat()).unwrap();
    follow(&format!("{issue} --approval approvals"));
    for suffix in ["pem", "key"] {
        let new = path(&cluster, &format!("new/n3.{suffix}"));
        fs::rename(new, path(&cluster, &format!("n3/node.{suffix}"))).unwrap();
    }

    assert_eq!(check_start(&cluster, "n3"), Ok(()));
    // This waits for the status of the empty node, which has no record of the operator's certificate.
    cluster.restart("n3");
    run(&mut cluster.replace_command("n3"));
    cluster.wait_state("n3", "open");
}

#[test]
#[ignore = "long: a further fault"]
fn new_machines_join_although_a_member_has_missed_their_certificates() {
    let mut cluster = start(3);
    cluster.wait_same_head(&["n1", "n2", "n3"]);
    cluster.terminate("n3");
    cluster.set_endpoints(&["n1", "n2"]);
    for id in ["n4", "n5"] {
        certify_node(&cluster, id, id);
        configure_machine(&mut cluster, id);
    }
    cluster.restart("n4");
    run(&mut cluster.add_command(&["n4"]));
    cluster.restart("n3");
    cluster.unseal("n3");
    cluster.wait_same_audit("n3", "n4");

    let token = cluster.memory_dir.path().join("n5.token");
    run(with_shares(&cluster, "node token n5").arg("--out").arg(&token));
    let config = &cluster.node("n5").config;
    let settings = fs::read_to_string(config).unwrap();
    fs::write(config, format!("join_token = {token:?}\n{settings}")).unwrap();
    cluster.launch("n5", &[]);
    cluster.wait_state("n5", "open");
}
