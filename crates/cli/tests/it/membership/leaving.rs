//! A node never generates the root key that shuts it out.

use std::process::Command;

use serde_json::Value;

use crate::harness::{Cluster, LONG, json, run, spare_node, wait_for};

/// The removal of `id`, with that node as the only endpoint.
fn remove_at_itself(cluster: &Cluster, id: &str) -> Command {
    let mut command = cluster.cli_at(id);
    command.args([
        "--request-id",
        &format!("remove-{id}"),
        "--timeout",
        "60",
        "node",
        "remove",
        id,
    ]);
    command
}

fn parameter<'a>(entry: &'a Value, name: &str) -> Option<&'a str> {
    entry["parameters"].as_array()?.iter().find(|it| it["name"] == name)?["value"].as_str()
}

fn entries(cluster: &Cluster, at: &str, filter: [&str; 2]) -> Vec<Value> {
    let mut list = cluster.cli_at(at);
    let listed = json(list.args(["--output", "json", "audit", "list"]).args(filter)).unwrap();
    listed["entries"].as_array().unwrap().clone()
}

/// Asserts that `gone` has only begun its removal, and that another node has run it for the client.
fn assert_forwarded(cluster: &Cluster, gone: &str, witness: &str) {
    let entries = entries(cluster, witness, ["--request-id", &format!("remove-{gone}")]);
    let of_step = |step| entries.iter().filter(move |it| parameter(it, "step") == Some(step));
    let begun: Vec<_> = of_step("begin").collect();
    assert!(begun.len() == 1 && begun[0]["node"] == gone, "{entries:#?}");
    for entry in of_step("deal").chain(of_step("commit")) {
        assert_ne!(entry["node"], gone, "{entry}");
        assert_eq!(parameter(entry, "forwardedBy"), Some(gone), "{entry}");
        assert_eq!(entry["principal"], "dev");
        assert_eq!(entry["certificate_serial"], begun[0]["certificate_serial"]);
    }
    let last = entries.last().unwrap();
    assert!(parameter(last, "removed") == Some(gone) && last["outcome"] == "success", "{last}");
    assert_eq!(cluster.own_status(gone).unwrap()["state"], "sealed");
}

#[test]
fn a_follower_and_a_leader_pass_their_own_removal_on() {
    let cluster = Cluster::start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let last = ["n1", "n2", "n3"].into_iter().find(|id| *id != leader && *id != follower).unwrap();

    let mut denied = cluster.cli_as("key-user");
    denied.env("CONCLAVE_ENDPOINTS", format!("https://{}", cluster.node(&follower).api));
    let refused = json(denied.args(["node", "remove", &follower])).unwrap_err();
    assert!(refused.contains("AccessDenied"), "{refused}");

    run(&mut remove_at_itself(&cluster, &follower));
    assert_forwarded(&cluster, &follower, last);
    // A retry at a remaining node has no further effect.
    let epoch = || cluster.status_at(last).unwrap()["share_epoch"].clone();
    let before = epoch();
    let endpoint = format!("https://{}", cluster.node(last).api);
    run(remove_at_itself(&cluster, &follower).env("CONCLAVE_ENDPOINTS", endpoint));
    assert_eq!(epoch(), before);

    // The only other member is drained.
    run(cluster.cli_at(&leader).args(["node", "drain", last]));
    run(&mut remove_at_itself(&cluster, &leader));
    assert_eq!(cluster.nodes_at(last).unwrap().len(), 1);
    run(cluster.cli_at(last).args(["node", "undrain", last]));
    assert_forwarded(&cluster, &leader, last);

    let refused = json(&mut remove_at_itself(&cluster, last)).unwrap_err();
    assert!(refused.contains("the last member cannot be removed"), "{refused}");
}

#[test]
fn a_running_node_leaves_its_replacement_to_another_member() {
    let mut cluster = Cluster::start(3);
    let endpoints = ["n3", "n1"].map(|id| format!("https://{}", cluster.node(id).api)).join(",");
    let old = cluster.nodes.iter().position(|node| node.id == "n3").unwrap();
    let _old = cluster.nodes.remove(old);
    let new = spare_node(&cluster.pki(), &cluster.dir.path().join("new-machine"), "n3");
    cluster.nodes.push(new);
    cluster.restart("n3");
    run(cluster.replace_command("n3").env("CONCLAVE_ENDPOINTS", endpoints));
    let removal = wait_for("the entry of the removal", LONG, || {
        let entries = entries(&cluster, "n1", ["--action", "AddNodes"]);
        entries.into_iter().find(|entry| parameter(entry, "removed") == Some("n3"))
    });
    assert_eq!(removal["node"], "n1");
}
