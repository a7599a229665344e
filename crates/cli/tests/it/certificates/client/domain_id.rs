//! What a client sees of new operator shares.

use std::fs;

use super::path;
use crate::harness::observer::{doctor, problems};
use crate::harness::{Cluster, LONG, json, wait_for};

#[test]
fn doctor_warns_of_the_old_domain_id_until_the_client_has_the_new_one() {
    let cluster = Cluster::start(1);
    let is_warned = |flags: &[&str]| {
        problems(&doctor(cluster.cli_as("key-user"), flags).1).contains("domain-id-old")
    };
    assert!(!is_warned(&[]));
    let mut deal = cluster.command("operator deal --shares-out next", &[1, 2, 3]);
    json(deal.current_dir(cluster.dir.path())).unwrap();
    wait_for("the warning", LONG, || is_warned(&[]).then_some(()));
    let id = fs::read_to_string(path(&cluster, "next/domain-id")).unwrap();
    assert!(!is_warned(&["--domain-id", id.trim()]));
}
