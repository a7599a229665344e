//! Adding, removing and replacing nodes under load.

use std::process::Command;

use crate::harness::traffic::{REQUEST_LIMIT, Traffic, encrypt_often};
use crate::harness::{Cluster, LONG, json, run, spare_node, wait_for};
use conclave_hsm_faults::control::Faults;
use conclave_hsm_faults::softhsm;
use serde_json::Value;

/// Waits until every voter sees exactly `voters` open, the given threshold and a newer share epoch.
/// Returns the epoch.
fn wait_voters(cluster: &Cluster, voters: &[&str], threshold: u64, epoch_before: u64) -> u64 {
    let mut epoch = 0;
    for id in voters {
        epoch = wait_for(&format!("{voters:?} to be voters and open at {id}"), LONG, || {
            let status = cluster.status_at(id)?;
            let nodes = status["nodes"].as_array()?;
            let named: Vec<&str> = nodes.iter().filter_map(|node| node["id"].as_str()).collect();
            let serving = |node: &Value| node["role"] == "voter" && node["state"] == "open";
            let epoch = status["share_epoch"].as_u64()?;
            let same = named.len() == voters.len() && voters.iter().all(|id| named.contains(id));
            (same
                && nodes.iter().all(serving)
                && status["share_threshold"] == threshold
                && epoch > epoch_before)
                .then_some(epoch)
        });
    }
    epoch
}

/// Asserts that all voters agree on the common prefix of the audit log.
fn assert_logs_agree(cluster: &Cluster, voters: u64) {
    let verified = json(cluster.cli().args(["--output", "json", "audit", "verify"])).unwrap();
    assert_eq!(verified["verified"], true, "{verified}");
    assert_eq!(verified["voters_agreeing"], voters, "{verified}");
}

fn add(cluster: &Cluster, ids: &[&str]) -> Command {
    cluster.add_command(ids)
}

fn remove(cluster: &Cluster, id: &str) -> Command {
    let mut command = cluster.cli();
    command.args(["--timeout", "120", "node", "remove", id]);
    command
}

fn new_key(cluster: &Cluster) -> String {
    let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    created["key_id"].as_str().unwrap().to_owned()
}

/// The leader according to node `id`.
fn leader_at(cluster: &Cluster, id: &str) -> String {
    wait_for("a leader", LONG, || {
        cluster.status_at(id)?["leader"].as_str().filter(|id| !id.is_empty()).map(str::to_owned)
    })
}

#[test]
#[ignore = "long: sustained load"]
fn one_to_three_to_five_to_three_under_load() {
    let mut cluster = Cluster::start(1);
    let key = new_key(&cluster);
    let epoch = wait_voters(&cluster, &["n1"], 1, 0);
    let load = Traffic::start(&cluster, &key, &["n1"], 4);
    load.wait_for_more(20);

    for id in ["n2", "n3"] {
        cluster.add_spare_node(id);
    }
    run(&mut add(&cluster, &["n2", "n3"]));
    load.add_endpoints(&cluster, &["n2", "n3"]);
    cluster.unseal("n2");
    cluster.unseal("n3");
    cluster.set_endpoints(&["n1", "n2", "n3"]);
    let epoch = wait_voters(&cluster, &["n1", "n2", "n3"], 2, epoch);
    assert_logs_agree(&cluster, 3);
    load.wait_for_more(50);

    for id in ["n4", "n5"] {
        cluster.add_spare_node(id);
    }
    run(&mut add(&cluster, &["n4", "n5"]));
    load.add_endpoints(&cluster, &["n4", "n5"]);
    cluster.unseal("n4");
    cluster.unseal("n5");
    cluster.set_endpoints(&["n1", "n2", "n3", "n4", "n5"]);
    let epoch = wait_voters(&cluster, &["n1", "n2", "n3", "n4", "n5"], 3, epoch);
    assert_logs_agree(&cluster, 5);
    load.wait_for_more(50);

    // The leader is asked for its own removal. Then a different node requests the removal of the new leader.
    let all = ["n1", "n2", "n3", "n4", "n5"];
    let first = cluster.leader();
    let four: Vec<&str> = all.into_iter().filter(|id| *id != first).collect();
    cluster.set_endpoints(&all);
    run(&mut remove(&cluster, &first));
    cluster.set_endpoints(&four);
    let epoch = wait_voters(&cluster, &four, 3, epoch);
    assert_logs_agree(&cluster, 4);
    load.wait_for_more(50);
    let second = leader_at(&cluster, four[0]);
    assert_ne!(second, first);
    run(&mut remove(&cluster, &second));
    let three: Vec<&str> = four.into_iter().filter(|id| *id != second).collect();
    cluster.set_endpoints(&three);
    wait_voters(&cluster, &three, 2, epoch);
    load.wait_for_more(100);

    for gone in [&first, &second] {
        assert_removed(&cluster, gone, &three, &key);
    }

    let stats = load.stop();
    assert!(stats.failures.is_empty(), "{:#?}", stats.failures);
    assert!(stats.slowest <= REQUEST_LIMIT, "{:?}", stats.slowest);
    eprintln!("{} requests, the slowest took {:?}", stats.done, stats.slowest);
    let (size, _) = cluster.wait_same_head(&three);
    assert!(size > stats.done);
    assert_logs_agree(&cluster, 3);
}

/// Asserts that a removed node has wiped its keys, is unlisted, is ignored by peers, and serves no
/// client.
fn assert_removed(cluster: &Cluster, gone: &str, members: &[&str], key: &str) {
    let own = wait_for(&format!("{gone} to have wiped its keys"), LONG, || {
        cluster.own_status(gone).filter(|own| own["state"] != "open")
    });
    assert_eq!(own["state"], "sealed", "{own}");
    for id in members {
        let nodes = cluster.nodes_at(id).unwrap();
        assert!(nodes.iter().all(|node| node["id"] != *gone), "{id} lists {gone}: {nodes:?}");
    }
    let output = cluster
        .cli_at(gone)
        .args(["--timeout", "3", "encrypt", "--key", key, "--in"])
        .arg(&cluster.node(gone).config)
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(3), "{}", String::from_utf8_lossy(&output.stderr));

    // No member responds to the status requests of the removed node.
    let shown = cluster.nodes_at(gone).unwrap();
    for other in shown.iter().filter(|node| members.iter().any(|id| node["id"] == *id)) {
        assert_eq!(other["state"], "unreachable", "{gone} is answered by {other}");
    }
    // Operator shares unwrap only the node's own share.
    let output = cluster.enter_shares(gone, &[1, 2, 3]);
    assert!(
        !output.status.success() || !String::from_utf8_lossy(&output.stdout).contains("\"open\"")
    );
    assert_ne!(cluster.own_status(gone).unwrap()["state"], "open");
}

/// A sealed voter gets the new share after opening. Until then, the old share stays valid.
#[test]
#[ignore = "long: processor time"]
fn a_node_is_added_while_a_voter_is_sealed() {
    let mut cluster = Cluster::start(3);
    let sealed = cluster.follower();
    run(cluster.cli_at(&sealed).args(["operator", "seal"]));
    cluster.wait_state(&sealed, "sealed");
    cluster.add_spare_node("n4");

    // An unauthorized caller learns only that access is denied.
    let mut denied = cluster.cli_as("key-user");
    denied.args(["node", "add", &format!("n4={}", cluster.node("n4").peer)]);
    let stderr = String::from_utf8(denied.output().unwrap().stderr).unwrap();
    assert!(stderr.contains("AccessDenied"), "{stderr}");
    assert_eq!(cluster.status().unwrap()["nodes"].as_array().unwrap().len(), 3);

    run(&mut add(&cluster, &["n4"]));
    let status = cluster.status().unwrap();
    assert_eq!((&status["share_epoch"], &status["pending_epoch"]), (&1.into(), &2.into()));
    assert_eq!(cluster.own_status(&sealed).unwrap()["state"], "sealed");
    cluster.unseal(&sealed);
    cluster.unseal("n4");
    wait_voters(&cluster, &["n1", "n2", "n3", "n4"], 3, 1);
}

/// The node never receives the log entry of its removal, and must learn of the removal from the
/// members.
#[test]
#[ignore = "long: waits"]
fn a_node_removed_while_it_was_away_wipes_its_keys_and_can_join_anew() {
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", "50"]);
    let key = new_key(&cluster);
    let gone = cluster.follower();
    let rest: Vec<String> =
        cluster.nodes.iter().map(|node| node.id.clone()).filter(|id| *id != gone).collect();
    let rest: Vec<&str> = rest.iter().map(String::as_str).collect();
    cluster.set_endpoints(&rest);
    cluster.stop_process(&gone);
    run(&mut remove(&cluster, &gone));
    wait_voters(&cluster, &rest, 2, 1);
    cluster.continue_process(&gone);
    assert_removed(&cluster, &gone, &rest, &key);

    // The node's disk still records the old membership. Only an empty node can join.
    let output = add(&cluster, &[&gone]).output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("empty its data directory"), "{stderr}");
    cluster.kill(&gone);
    std::fs::remove_dir_all(&cluster.node(&gone).data_dir).unwrap();
    // Write enough entries to force a snapshot, and a fetch of the audit log from the members.
    for _ in 0..250 {
        encrypt_often(&cluster, &key, &rest[..1], 1, 1);
    }
    cluster.restart(&gone);
    run(&mut add(&cluster, &[&gone]));
    cluster.unseal(&gone);
    wait_voters(&cluster, &[rest[0], rest[1], &gone], 2, 2);
    assert!(cluster.log_of(&gone).contains("a snapshot was installed"));
    cluster.wait_same_head(&[rest[0], rest[1], &gone]);
}

#[test]
fn a_node_that_lost_its_disk_comes_back_under_a_new_raft_id_with_one_command() {
    let mut cluster = Cluster::start(3);
    let key = new_key(&cluster);
    let lost = cluster.leader();
    let other = cluster.follower();
    let replace = |cluster: &Cluster| {
        let mut command = cluster.replace_command(&lost);
        command.env("CONCLAVE_ENDPOINTS", format!("https://{}", cluster.node(&other).api));
        command
    };
    let raft_id = |cluster: &Cluster| cluster.own_status(&lost).unwrap()["raft_id"].as_u64();
    let before = raft_id(&cluster).unwrap();

    // A node with an intact disk is not replaced.
    let output = replace(&cluster).output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("still has its disk"), "{stderr}");
    wait_voters(&cluster, &["n1", "n2", "n3"], 2, 0);

    cluster.kill(&lost);
    std::fs::remove_dir_all(&cluster.node(&lost).data_dir).unwrap();
    let load = Traffic::start(&cluster, &key, &[&other], 4);
    cluster.restart(&lost);
    run(&mut replace(&cluster));
    cluster.unseal(&lost);
    wait_voters(&cluster, &["n1", "n2", "n3"], 2, 2);
    load.wait_for_more(50);
    let stats = load.stop();
    assert!(stats.failures.is_empty(), "{:#?}", stats.failures);
    assert!(raft_id(&cluster).unwrap() > before);
    let mut list = cluster.cli_as("auditor");
    list.args(["--output", "json", "audit", "list", "--action", "AddNodes"]);
    let listed = json(&mut list).unwrap();
    let entries = listed["entries"].as_array().unwrap().iter();
    let parameters = entries.flat_map(|entry| entry["parameters"].as_array().unwrap());
    let removed: Vec<_> = parameters.filter(|it| it["name"] == "removed").collect();
    assert!(removed.len() == 1 && removed[0]["value"] == *lost, "{listed}");
    cluster.wait_same_head(&["n1", "n2", "n3"]);
    assert_logs_agree(&cluster, 3);
}

/// The command retries until its timeout, and the old member might be healthy.
#[test]
#[ignore = "long: a further fault"]
fn a_wrong_address_removes_no_member_and_leaves_few_audit_entries() {
    let cluster = Cluster::start(3);
    for (verb, name) in [("add", "n4"), ("replace", "n3")] {
        let mut command = cluster.cli();
        command.args(["--timeout", "4", "node", verb, &format!("{name}=127.0.0.1:1")]);
        command.args(["--start-code", &format!("{name}=K7QF2-MZD4A-K7QF2-MZD4A-K7QF2")]);
        command
            .args([1, 2, 3].map(|it| format!("--share-file={}", cluster.share_file(it).display())));
        let stderr = String::from_utf8(command.output().unwrap().stderr).unwrap();
        assert!(stderr.contains(&format!("{name} at 127.0.0.1:1 does not answer")), "{stderr}");
        let mut list = cluster.cli();
        list.args([
            "--output",
            "json",
            "audit",
            "list",
            "--action",
            "AddNodes",
            "--resource",
            name,
        ]);
        let entries = json(&mut list).unwrap()["entries"].as_array().unwrap().clone();
        // All retries share one beginning, and one failure for each node that the client has tried.
        let count = |outcome: &str| entries.iter().filter(|it| it["outcome"] == outcome).count();
        assert!(count("success") == 1 && (1..=3).contains(&count("refused")), "{entries:?}");
    }
    assert_eq!(wait_voters(&cluster, &["n1", "n2", "n3"], 2, 0), 1);
}

/// The old machine is paused while a new machine takes its name. The members must refuse the old
/// machine although the name is valid.
#[test]
#[ignore = "long: a further fault"]
fn a_machine_that_comes_back_after_it_was_replaced_wipes_its_keys() {
    let mut cluster = Cluster::start(3);
    let raft_id = |cluster: &Cluster| cluster.own_status("n3").unwrap()["raft_id"].as_u64();
    let before = raft_id(&cluster);
    cluster.stop_process("n3");
    let old_pid = cluster.pid("n3").to_string();
    let old = cluster.nodes.iter().position(|node| node.id == "n3").unwrap();
    let old = cluster.nodes.remove(old);
    let new = spare_node(&cluster.pki(), &cluster.dir.path().join("new-machine"), "n3");
    cluster.nodes.push(new);
    cluster.restart("n3");
    cluster.set_endpoints(&["n1", "n2"]);
    run(&mut cluster.replace_command("n3"));
    cluster.unseal("n3");
    assert!(raft_id(&cluster) > before);

    run(Command::new("kill").args(["-CONT", &old_pid]));
    wait_for("the old machine to wipe its keys", LONG, || {
        let mut status = cluster.cli();
        status.env("CONCLAVE_ENDPOINTS", format!("https://{}", old.api));
        let status = crate::harness::status_by(&mut status)?;
        let nodes = status["nodes"].as_array()?;
        nodes.iter().any(|node| node["id"] == "n3" && node["state"] == "sealed").then_some(())
    });
    wait_voters(&cluster, &["n1", "n2", "n3"], 2, 0);
}

/// An interrupted admission resumes, even for a former member. The node keeps its Raft id and the
/// fetched data across all retries.
#[test]
fn an_interrupted_admission_resumes() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(1);
    cluster.add_spare_node_with_hsm("n2");
    run(&mut add(&cluster, &["n2"]));
    let epoch = wait_voters(&cluster, &["n1", "n2"], 2, 1);
    run(&mut remove(&cluster, "n2"));
    let epoch = wait_voters(&cluster, &["n1"], 1, epoch);
    cluster.kill("n2");
    std::fs::remove_dir_all(&cluster.node("n2").data_dir).unwrap();
    let control = cluster.make_hsm_faulty("n2");
    cluster.restart("n2");
    let begins = cluster.log_of("n2").len();

    // With a slow HSM, n2 has no share yet when n1 is killed.
    control.set(&Faults { delay_ms: 2_000, ..Faults::default() });
    let mut breaking_off = add(&cluster, &["n2"]).spawn().unwrap();
    wait_for("the node to have caught up", LONG, || {
        let times = cluster.log_of("n1").matches("caught up name=\"n2\"").count();
        (times == 2).then_some(())
    });
    cluster.kill("n1");
    breaking_off.kill().unwrap();
    breaking_off.wait().unwrap();
    control.set(&Faults::default());
    cluster.restart("n1");
    cluster.wait_state("n1", "open");
    run(&mut add(&cluster, &["n2"]));
    wait_voters(&cluster, &["n1", "n2"], 2, epoch);
    let log = cluster.log_of("n2").split_off(begins);
    assert_eq!(log.matches("hosting a domain").count(), 1, "{log}");
}
