//! Share holders stand in for the CA, whose key is deleted. The operator has a renewed certificate, as
//! from the second year on.

mod approvals;
mod removal;
mod repairs;
mod restore;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use crate::harness::certificates::succeed;
use crate::harness::{Cluster, configure_spare_node, json};

const ENABLE: &str = "certificate ca enable --in issuing-ca.pem --client-lifetime 1h \
    --node-lifetime 1h --enrolment one-person";

fn start(nodes: usize) -> Cluster {
    let cluster = Cluster::start(nodes);
    enable_ca(&cluster);
    delete_ca_key(&cluster);
    cluster
}

fn enable_ca(cluster: &Cluster) {
    succeed(cluster, "certificate ca request");
    succeed(cluster, "pki sign-ca --dir pki --request issuing-ca.csr --nodes");
    json(&mut with_shares(cluster, ENABLE)).unwrap();
}

fn delete_ca_key(cluster: &Cluster) {
    fs::remove_file(path(cluster, "pki/ca.key")).unwrap();
    succeed(cluster, "certificate renew");
}

fn path(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.dir.path().join(name)
}

/// The command `line` with these operator shares, in the directory of the cluster.
fn with_some_shares(cluster: &Cluster, line: &str, shares: &[usize]) -> Command {
    let mut command = cluster.command(line, shares);
    command.current_dir(cluster.dir.path());
    command
}

fn with_shares(cluster: &Cluster, line: &str) -> Command {
    with_some_shares(cluster, line, &[1, 2, 3])
}

/// Creates a key for the node `name` in `dir`. Returns the command line for its certificate, without
/// a signer.
fn request_node(cluster: &Cluster, name: &str, dir: &str) -> String {
    succeed(cluster, &format!("pki request {name} --dir {dir}"));
    format!(
        "pki issue node {name} --dir pki --request {dir}/{name}.csr --out {dir} --host 127.0.0.1 --region local"
    )
}

/// Gets a key and an approved certificate for the node `name` into `dir`. Returns the serial.
fn certify_node(cluster: &Cluster, name: &str, dir: &str) -> String {
    let line = request_node(cluster, name, dir);
    serial_of(&json(&mut with_shares(cluster, &line)).unwrap())
}

fn serial_of(issued: &Value) -> String {
    issued["certificates"][0]["serial"].as_str().unwrap().to_owned()
}

/// Writes the configuration for the files in the directory `id`, and starts nothing.
fn configure_machine(cluster: &mut Cluster, id: &str) {
    let node = configure_spare_node(&cluster.pki(), &path(cluster, id), id);
    cluster.nodes.push(node);
}

fn lose_disk(cluster: &mut Cluster, id: &str) {
    cluster.kill(id);
    fs::remove_dir_all(&cluster.node(id).data_dir).unwrap();
}

/// The state of a certificate in the inventory.
fn state_of(cluster: &Cluster, serial: &str) -> Value {
    let listed = succeed(cluster, "certificate list --all");
    let mut certificates = listed["certificates"].as_array().unwrap().iter();
    certificates.find(|it| it["serial"] == serial).expect(serial)["state"].clone()
}
