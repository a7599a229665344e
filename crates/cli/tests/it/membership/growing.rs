//! A cluster repeatedly grows from one node to five and shrinks again under load, with a new
//! dealing at every step. The nodes unseal themselves with HSMs.
//!
//! `CONCLAVE_GROWTH_ROUNDS` sets the number of rounds. The project promises 100.

use std::process::Command;
use std::time::Instant;

use conclave_hsm_faults::softhsm;

use crate::harness::tls::Metrics;
use crate::harness::traffic::Traffic;
use crate::harness::{self, Cluster, LONG, json, run, wait_for};

const CLIENTS: usize = 4;

#[test]
#[ignore = "long: sustained load"]
fn from_one_node_to_five_to_three_to_one_under_load_again_and_again() {
    if !softhsm::ready() {
        return;
    }
    let rounds = harness::faults::count("CONCLAVE_GROWTH_ROUNDS", 1);
    let mut cluster = Cluster::start_with_hsms(1);
    let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    let key = created["key_id"].as_str().unwrap().to_owned();
    let load = Traffic::start(&cluster, &key, &["n1"], CLIENTS);
    for id in ["n2", "n3", "n4", "n5"] {
        cluster.add_spare_node_with_hsm(id);
    }
    load.add_endpoints(&cluster, &["n2", "n3", "n4", "n5"]);
    let mut epoch = 1;
    let began = Instant::now();
    for round in 1..=rounds {
        grow(&mut cluster, &["n1"], &["n2", "n3"], &mut epoch);
        load.wait_for_more(20);
        grow(&mut cluster, &["n1", "n2", "n3"], &["n4", "n5"], &mut epoch);
        load.wait_for_more(20);
        let mut left = vec!["n1", "n2", "n3", "n4", "n5"];
        for gone in ["n2", "n5", "n3", "n4"] {
            left.retain(|id| *id != gone);
            shrink(&mut cluster, &left, gone, &mut epoch);
            load.wait_for_more(20);
        }
        let (requests, time) = (load.done(), began.elapsed());
        eprintln!("round {round} of {rounds}: epoch {epoch}, {requests} requests, {time:.0?}");
    }
    let stats = load.stop();
    eprintln!("{} requests, the slowest took {:?}", stats.done, stats.slowest);
    assert!(stats.failures.is_empty(), "{:#?}", stats.failures);
    let verified = json(cluster.cli().args(["--output", "json", "audit", "verify"])).unwrap();
    assert_eq!(verified["verified"], true, "{verified}");
}

fn grow(cluster: &mut Cluster, members: &[&str], new: &[&str], epoch: &mut u64) {
    cluster.set_endpoints(members);
    run(&mut cluster.add_command(new));
    let all: Vec<&str> = members.iter().chain(new).copied().collect();
    settle(cluster, &all, epoch);
}

/// Removes `gone` and restarts the node with an empty data directory, ready to be added again.
fn shrink(cluster: &mut Cluster, left: &[&str], gone: &str, epoch: &mut u64) {
    cluster.set_endpoints(left);
    // A removal needs a majority with the audit history, and waits only briefly for it.
    for id in left {
        wait_for_history(cluster, id);
    }
    run(cli_with_long_timeout(cluster).args(["node", "remove", gone]));
    settle(cluster, left, epoch);
    cluster.kill(gone);
    std::fs::remove_dir_all(&cluster.node(gone).data_dir).unwrap();
    cluster.restart(gone);
}

/// The history grows with every round, so the limit applies to a stall and not to the whole fetch.
fn wait_for_history(cluster: &Cluster, id: &str) {
    let missing = || Metrics::of(cluster, id).value("conclave_audit_missing_entries");
    let mut fewest = missing();
    while fewest > 0 {
        fewest = wait_for(&format!("{id} to fetch some of {fewest} audit entries"), LONG, || {
            Some(missing()).filter(|now| *now < fewest)
        });
    }
}

fn cli_with_long_timeout(cluster: &Cluster) -> Command {
    let mut command = cluster.cli();
    command.args(["--timeout", "120"]);
    command
}

/// Waits until all members are open and hold only the share of a newer epoch.
fn settle(cluster: &Cluster, members: &[&str], epoch: &mut u64) {
    let before = *epoch;
    for id in members {
        let began = Instant::now();
        *epoch = wait_for(&format!("{members:?} to be open, as {id} sees it"), LONG, || {
            let status = cluster.status_at(id)?;
            let nodes = status["nodes"].as_array()?;
            let open = nodes.iter().filter(|node| node["state"] == "open").count();
            let epoch = status["share_epoch"].as_u64()?;
            let settled = nodes.len() == members.len() && open == members.len();
            let complete = status["pending_epoch"].is_null() && epoch > before;
            let shares = cluster.shares_of(id);
            if began.elapsed() > LONG / 2 {
                eprintln!("{id} holds shares {shares:?} and says: {status}");
            }
            (settled && complete && shares == [epoch].into()).then_some(epoch)
        });
    }
}
