//! The region of a node comes from the node's certificate.

use crate::harness::{Cluster, conclave, json};

#[test]
fn members_and_audit_entries_have_the_regions_of_the_certificates() {
    let cluster = Cluster::start_with(3, &["--regions", "eu,eu,us"]);
    let members = cluster.nodes_at("n1").unwrap();
    let regions: Vec<_> = members.iter().map(|member| &member["region"]).collect();
    assert_eq!(regions, ["eu", "eu", "us"]);

    json(cluster.cli_at("n3").args(["--output", "json", "key", "create"])).unwrap();
    let list = ["--output", "json", "audit", "list"];
    let found = json(cluster.cli().args(list).args(["--action", "CreateKey"])).unwrap();
    assert_eq!(found["entries"][0]["region"], "us");
}

#[test]
fn the_signer_of_a_request_chooses_the_region() {
    let dir = tempfile::tempdir().unwrap();
    let pki = |command: &str| {
        let args = command.split(' ').chain(["--dir", ".", "--output", "json"]);
        json(conclave().current_dir(&dir).arg("pki").args(args))
    };
    pki("init --cluster c").unwrap();
    pki("request n1").unwrap();
    let issued = pki("issue node n1 --host n1.example --request n1.csr --region eu").unwrap();
    assert_eq!(issued["certificates"][0]["subject"], "CN=n1, ST=eu");
    assert!(pki("issue client alice --region eu").unwrap_err().contains("has no region"));
}
