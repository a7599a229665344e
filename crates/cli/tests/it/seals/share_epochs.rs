//! Root key rotation with members present, down or excluded. The domain must open at every stage,
//! and only the newest shares remain once the dealing is complete.

use std::collections::BTreeSet;

use crate::harness::traffic::Traffic;
use crate::harness::{Cluster, LONG, json, run, wait_for};
use serde_json::Value;

fn rotate(cluster: &Cluster) -> Value {
    json(cluster.cli().args(["--output", "json", "operator", "rotate-root"])).unwrap()
}

/// Waits until every given node sees `epoch` as complete and holds only the share of `epoch`.
fn wait_complete(cluster: &Cluster, ids: &[&str], epoch: u64) {
    for id in ids {
        wait_for(&format!("epoch {epoch} to be complete at {id}"), LONG, || {
            let status = cluster.status_at(id)?;
            (status["share_epoch"] == epoch && status["pending_epoch"].is_null()).then_some(())
        });
        wait_for(&format!("{id} to have destroyed its older shares"), LONG, || {
            (cluster.shares_of(id) == BTreeSet::from([epoch])).then_some(())
        });
    }
}

fn new_key(cluster: &Cluster) -> String {
    let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    created["key_id"].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "long: sustained load"]
fn a_new_root_key_under_load_leaves_no_older_share_and_opens_after_a_cold_start() {
    let mut cluster = Cluster::start(3);
    let all = ["n1", "n2", "n3"];
    let key = new_key(&cluster);
    let load = Traffic::start(&cluster, &key, &all, 4);
    load.wait_for_more(20);
    for epoch in 2..=4 {
        let rotated = rotate(&cluster);
        assert_eq!(rotated["share_epoch"], epoch);
        assert_eq!(rotated["missing"].as_array().unwrap().len(), 0, "{rotated}");
        wait_complete(&cluster, &all, epoch);
        load.wait_for_more(20);
    }
    load.stop();
    // The domain would pause while members collect shares.
    let released = run(cluster.cli().args(["audit", "list", "--action", "ReleaseShare"]));
    assert!(!String::from_utf8(released).unwrap().contains("ReleaseShare"));
    for id in all {
        cluster.kill(id);
    }
    for id in all {
        cluster.launch(id, &[]);
    }
    for id in all {
        wait_for("the node to answer", LONG, || cluster.own_status(id));
        cluster.enter_shares(id, &[1, 2, 3]);
    }
    for id in all {
        cluster.unseal(id);
    }
    run(cluster.cli().args(["key", "describe", &key]));
}

/// While a dealing is pending, both epochs can open the domain, with or without the missing member.
/// The returning member gets the new share, and the old shares are deleted.
#[test]
#[ignore = "long: a further fault"]
fn a_member_that_was_away_opens_with_its_old_share_and_is_given_the_new_one() {
    let mut cluster = Cluster::start(3);
    let others = ["n1", "n2"];
    cluster.kill("n3");
    let rotated = rotate(&cluster);
    assert_eq!(rotated["missing"], serde_json::json!(["n3"]));
    let status = cluster.status_at("n1").unwrap();
    assert_eq!((&status["share_epoch"], &status["pending_epoch"]), (&1.into(), &2.into()));
    assert_eq!(status["pending_missing"], serde_json::json!(["n3"]));

    // n1 and n2 hold both shares and open without n3.
    for id in others {
        cluster.kill(id);
    }
    for id in others {
        cluster.launch(id, &[]);
    }
    for id in others {
        wait_for("the node to answer", LONG, || cluster.own_status(id));
        wait_for("the shares to be taken", LONG, || {
            cluster.enter_shares(id, &[1, 2, 3]).status.success().then_some(())
        });
    }
    for id in others {
        cluster.unseal(id);
        assert_eq!(cluster.shares_of(id), BTreeSet::from([1, 2]));
    }

    cluster.restart("n3");
    cluster.unseal("n3");
    wait_complete(&cluster, &["n1", "n2", "n3"], 2);
    cluster.kill("n3");
    cluster.restart("n3");
    cluster.unseal("n3");
}

/// An excluded member has no valid share and cannot open, until a replacement brings a new dealing.
#[test]
#[ignore = "long: processor time"]
fn a_member_that_is_left_out_gets_no_share_until_it_is_replaced() {
    let mut cluster = Cluster::start(3);
    cluster.kill("n3");
    assert_eq!(rotate(&cluster)["missing"], serde_json::json!(["n3"]));
    run(cluster.cli().args(["node", "exclude", "n3"]));
    wait_complete(&cluster, &["n1", "n2"], 2);
    let refused = cluster.cli().args(["node", "exclude", "n3"]).output().unwrap();
    assert!(!refused.status.success());

    cluster.restart("n3");
    cluster.enter_shares("n3", &[1, 2, 3]);
    wait_for("n3 to be told that it was left out", LONG, || {
        let status = cluster.own_status("n3")?;
        let detail = status["detail"].as_str()?.to_owned();
        (status["state"] == "share-ready" && detail.contains("node replace")).then_some(())
    });
    cluster.kill("n3");
    std::fs::remove_dir_all(&cluster.node("n3").data_dir).unwrap();
    cluster.restart("n3");
    run(&mut cluster.replace_command("n3"));
    cluster.wait_state("n3", "open");
    wait_for("a complete dealing", LONG, || {
        cluster.status()?["pending_epoch"].is_null().then_some(())
    });
}

/// A new dealing replaces a pending dealing, but never the complete dealing.
#[test]
#[ignore = "long: processor time"]
fn a_pending_dealing_is_superseded_by_the_next() {
    let mut cluster = Cluster::start(3);
    cluster.kill("n3");
    rotate(&cluster);
    let rotated = rotate(&cluster);
    assert_eq!(
        (&rotated["share_epoch"], &rotated["missing"]),
        (&3.into(), &serde_json::json!(["n3"]))
    );
    for id in ["n1", "n2"] {
        wait_for("the superseded share to go", LONG, || {
            (cluster.shares_of(id) == BTreeSet::from([1, 3])).then_some(())
        });
    }
    cluster.restart("n3");
    cluster.unseal("n3");
    wait_complete(&cluster, &["n1", "n2", "n3"], 3);
    let verified = json(cluster.cli().args(["--output", "json", "audit", "verify"])).unwrap();
    assert_eq!(verified["verified"], true, "{verified}");
}
