//! The counterexamples of the model of rekeying, with real nodes.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use conclave_hsm_faults::softhsm;
use serde_json::{Value, json};

use crate::harness::faults::ready;
use crate::harness::faults::trace::SyscallFault;
use crate::harness::files::copy_tree;
use crate::harness::journal::Site;
use crate::harness::observer::{doctor, problems};
use crate::harness::{Cluster, LONG, json, run, wait_for};

/// Keeps a node from writing its next shares, until dropped.
struct UnwritableShares(Vec<PathBuf>);

impl UnwritableShares {
    fn at(cluster: &Cluster, id: &str) -> Self {
        let temporary = |epoch| cluster.share_dir(id).join(format!("{epoch}.new"));
        let obstacles: Vec<_> = (2..200).map(temporary).collect();
        obstacles.iter().for_each(|path| fs::create_dir(path).unwrap());
        Self(obstacles)
    }
}

impl Drop for UnwritableShares {
    fn drop(&mut self) {
        self.0.iter().for_each(|path| drop(fs::remove_dir(path)));
    }
}

/// Kills n3, and waits until the others serve without it.
fn lose_n3(cluster: &mut Cluster) {
    cluster.kill("n3");
    cluster.set_endpoints(&["n1", "n2"]);
    run(&mut cluster.command("key list", &[]));
}

/// Stops the nodes `stopped`, and starts the nodes `started` sealed.
fn restart(cluster: &mut Cluster, stopped: &[&str], started: &[&str]) {
    stopped.iter().for_each(|id| _ = cluster.kill(id));
    started.iter().for_each(|id| cluster.restart(id));
    cluster.set_endpoints(started);
}

/// Returns the new operator shares and their domain id. The cluster's commands keep the old ones.
fn deal(cluster: &Cluster) -> (PathBuf, String) {
    let dir = cluster.dir.path().join("new-shares");
    let dealt = json(cluster.command("operator deal", &[1, 2, 3]).arg("--shares-out").arg(&dir));
    (dir, dealt.unwrap()["domain_id"].as_str().unwrap().to_owned())
}

fn prove(cluster: &Cluster) -> Result<Value, String> {
    json(&mut cluster.command("operator prove", &[1])).map(|all| all["proved"][0].clone())
}

fn wait_until_complete(cluster: &Cluster) {
    wait_for("the rekey to complete", LONG, || {
        cluster.status()?["pending_epoch"].is_null().then_some(())
    });
}

fn wait_for_problem(cluster: &Cluster, problem: &str) -> String {
    wait_for(problem, LONG, || {
        let (_, report) = doctor(cluster.cli(), &[]);
        problems(&report).contains(problem).then(|| report["problems"].to_string())
    })
}

#[test]
#[ignore = "long: processor time"]
fn nodes_with_only_an_ended_root_key_close_and_name_the_generation_that_they_need() {
    let mut cluster = Cluster::start(3);
    lose_n3(&mut cluster);
    let new_shares = deal(&cluster);
    restart(&mut cluster, &["n1", "n2"], &["n1", "n2"]);
    cluster.unseal_all(&["n1", "n2"]);
    let report = wait_for_problem(&cluster, "root-key-missing n1 2");
    assert!(report.contains("needs the operator shares of generation 2"), "{report}");
    assert!(prove(&cluster).unwrap_err().contains("not a current operator share"));

    // The rekey completes, although no node has its root key.
    run(&mut cluster.command("node exclude n3", &[]));
    wait_for("a node to close", LONG, || {
        let mut statuses = ["n1", "n2"].into_iter().filter_map(|id| cluster.own_status(id));
        let closed = statuses.find(|status| status["state"] == "sealed")?;
        assert!(closed["detail"].as_str().unwrap().contains("generation 2"), "{closed}");
        Some(())
    });
    assert!(json(&mut cluster.command("--timeout 2 key list", &[])).is_err());

    // A node that has missed the completion still has the old identity.
    let old_id = cluster.env()["CONCLAVE_DOMAIN"].clone();
    cluster.use_operator_shares((new_shares.0, old_id));
    for id in ["n1", "n2"] {
        assert!(cluster.enter_shares(id, &[1, 2, 3]).status.success());
    }
    let proof = wait_for("a proof", LONG, || prove(&cluster).ok());
    assert_eq!(proof["obsolete_generation_max"], 2);
}

#[test]
fn a_majority_with_a_missing_and_a_new_member_opens() {
    let mut cluster = Cluster::start(3);
    lose_n3(&mut cluster);
    cluster.add_spare_node("n4");
    let added = cluster.add_command(&["n4"]).output().unwrap();
    let warning = String::from_utf8_lossy(&added.stderr);
    assert!(added.status.success() && warning.contains("any 3 of n1, n2, n4"), "{warning}");
    wait_for_problem(&cluster, "restart-needs-nodes");

    restart(&mut cluster, &["n1", "n2", "n4"], &["n1", "n3", "n4"]);
    cluster.unseal_all(&["n1", "n3", "n4"]);
    wait_until_complete(&cluster);
}

#[test]
#[ignore = "long: processor time"]
fn a_majority_of_new_members_and_a_missing_one_opens_with_operator_recover() {
    let mut cluster = Cluster::start(3);
    lose_n3(&mut cluster);
    ["n4", "n5"].iter().for_each(|id| cluster.add_spare_node(id));
    run(&mut cluster.add_command(&["n4", "n5"]));
    let majority = ["n4", "n5", "n3"];
    restart(&mut cluster, &["n1", "n2", "n4", "n5"], &majority);
    for id in majority {
        cluster.set_endpoints(&[id]);
        run(&mut cluster.command("operator recover", &[1, 2, 3]));
    }
    majority.iter().for_each(|id| cluster.wait_state(id, "open"));
}

#[test]
#[ignore = "long: processor time"]
fn a_missing_member_helps_a_new_member_that_has_a_former_name() {
    let mut cluster = Cluster::start(4);
    run(&mut cluster.command("node remove n4 --accept-audit-loss", &[]));
    cluster.wait_same_audit("n3", "n1");
    cluster.kill("n4");
    fs::remove_dir_all(&cluster.node("n4").data_dir).unwrap();
    restart(&mut cluster, &["n3"], &["n3"]);
    cluster.unseal("n3");
    lose_n3(&mut cluster);
    cluster.restart("n4");
    run(&mut cluster.add_command(&["n4"]));

    restart(&mut cluster, &["n1", "n2", "n4"], &["n1", "n3", "n4"]);
    cluster.unseal_all(&["n1", "n3", "n4"]);
}

#[test]
#[ignore = "long: processor time"]
fn a_rekey_waits_for_a_member_that_has_only_a_share_of_the_pending_one() {
    let mut cluster = Cluster::start(3);
    lose_n3(&mut cluster);
    cluster.add_spare_node("n4");
    run(&mut cluster.add_command(&["n4"]));
    let remove = "--timeout 4 node remove n3 --accept-audit-loss";
    let obstacle = UnwritableShares::at(&cluster, "n4");
    let refused = json(&mut cluster.command(remove, &[])).unwrap_err();
    assert!(refused.contains("n4 has not stored its share"), "{refused}");
    assert_eq!(cluster.shares_of("n4"), BTreeSet::from([2]));

    drop(obstacle);
    run(&mut cluster.command("node remove n3 --accept-audit-loss", &[]));
    restart(&mut cluster, &["n1", "n2", "n4"], &["n1", "n4"]);
    cluster.unseal_all(&["n1", "n4"]);
}

#[test]
#[ignore = "long: processor time"]
fn a_missing_member_returns_although_the_others_got_only_the_new_operator_shares() {
    let mut cluster = Cluster::start(3);
    lose_n3(&mut cluster);
    let new_shares = deal(&cluster);
    let old_shares = cluster.use_operator_shares(new_shares.clone());
    restart(&mut cluster, &["n1", "n2"], &["n1", "n2"]);
    cluster.unseal_all(&["n1", "n2"]);
    assert_eq!(prove(&cluster).unwrap()["obsolete_generation_max"], 0);

    cluster.use_operator_shares(old_shares);
    cluster.restart("n3");
    cluster.unseal("n3");
    wait_until_complete(&cluster);
    cluster.use_operator_shares(new_shares);
    assert_eq!(prove(&cluster).unwrap()["obsolete_generation_max"], 2);
}

#[test]
#[ignore = "long: processor time"]
fn a_majority_with_a_missing_member_gets_the_identity_of_new_operator_shares() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(3);
    lose_n3(&mut cluster);
    let new_shares = deal(&cluster);
    restart(&mut cluster, &["n1", "n2"], &["n2", "n3"]);
    cluster.use_operator_shares(new_shares);
    wait_until_complete(&cluster);
    run(&mut cluster.command("node remove n1 --accept-audit-loss", &[]));
}

#[test]
#[ignore = "long: processor time"]
fn a_token_without_the_pending_key_still_opens_the_older_share() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(3);
    lose_n3(&mut cluster);
    let token = cluster.dir.path().join("n1/hsm");
    let copy = cluster.dir.path().join("copy");
    copy_tree(&token, &copy);
    run(&mut cluster.command("operator rotate-root", &[]));
    restart(&mut cluster, &["n1", "n2"], &[]);
    fs::remove_dir_all(&token).unwrap();
    fs::rename(&copy, &token).unwrap();
    restart(&mut cluster, &[], &["n1", "n3"]);
    cluster.open_all(&["n1", "n3"]);
    let report = wait_for_problem(&cluster, "root-key-missing n1 2");
    assert!(report.contains("needs its HSM for root key 2"), "{report}");
}

fn wait_for_abandoned_share(cluster: &Cluster, id: &str, limit: Duration) {
    wait_for("the share of the failed rekey to go", limit, || {
        (cluster.shares_of(id) == BTreeSet::from([1])).then_some(())
    });
    let entries = json(&mut cluster.command("audit list --action AbandonShareEpoch", &[])).unwrap();
    let parameters = &entries["entries"][0]["parameters"];
    assert_eq!(*parameters, json!([{ "name": "epoch", "value": "2" }]), "{entries}");
}

#[test]
#[ignore = "long: processor time"]
fn the_dealer_of_a_failed_rekey_ends_its_reservation() {
    let mut cluster = Cluster::start(3);
    cluster.set_endpoints(&["n1"]);
    let _obstacles = ["n2", "n3"].map(|id| UnwritableShares::at(&cluster, id));
    json(&mut cluster.command("--timeout 2 operator rotate-root", &[])).unwrap_err();
    wait_for_abandoned_share(&cluster, "n1", LONG / 2);
}

#[test]
#[ignore = "long: waits"]
fn the_leader_ends_the_reservation_of_a_dealer_that_has_died() {
    let mut cluster = Cluster::start(3);
    cluster.set_endpoints(&["n1"]);
    // The dealer waits for the answer of n3.
    cluster.stop_process("n3");
    run(&mut cluster.command("key list", &[]));
    let mut rotation = cluster.command("operator rotate-root", &[]).spawn().unwrap();
    wait_for("the share", LONG, || cluster.shares_of("n2").contains(&2).then_some(()));
    rotation.kill().unwrap();
    rotation.wait().unwrap();
    cluster.kill("n1");
    cluster.continue_process("n3");
    cluster.set_endpoints(&["n2", "n3"]);
    wait_for_abandoned_share(&cluster, "n2", 3 * LONG);
}

#[test]
#[ignore = "long: a further fault"]
fn the_restore_of_a_backup_with_pending_operator_shares_survives_a_crash() {
    if !ready() {
        return;
    }
    let mut site = Site::with_folder(3, &[]);
    let ciphertexts = site.create_keys(1);
    site.kill("n3");
    site.deal("new-shares");
    site.call(&format!("backup create --to {}", site.location));
    site.destroy();
    run(&mut site.restore_command(&[]));
    site.start_alone("n1");

    // The node syncs the directory of its new share before it commits.
    let slow = SyscallFault::slow(&site.cluster, "n1", "fsync", Duration::from_millis(400));
    let mut finish = site.with_shares("recover finish").spawn().unwrap();
    let share = site.cluster.share_dir("n1").join("3");
    wait_for("the node to store its share", LONG, || share.exists().then_some(()));
    site.cluster.signal("n1", "-KILL");
    finish.kill().unwrap();
    finish.wait().unwrap();
    drop(slow);
    site.kill("n1");

    site.start_alone("n1");
    let finished = json(&mut site.with_shares("recover finish")).unwrap();
    assert_eq!(finished["share_epoch"], 4, "the crash came after the commit");
    assert_eq!(site.assert_decrypts(&ciphertexts).len(), 1);
}
