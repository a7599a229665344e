//! Nodes with an HSM seal (SoftHSM) unseal automatically, wait for a missing token, and survive a
//! misbehaving HSM.

mod check;
mod tpm;

use std::time::{Duration, Instant};

use crate::harness::traffic::{Traffic, encrypt_often};
use crate::harness::{Cluster, LONG, is_soak_run, json, run, wait_for};
use conclave_hsm_faults::control::Faults;
use conclave_hsm_faults::softhsm;

const ALL: [&str; 3] = ["n1", "n2", "n3"];
/// The time limit from a cold start until all nodes are open. Only a soak run asserts the limit.
const OPEN_AFTER_START_MAX: Duration = Duration::from_secs(10);
/// `CKR_DEVICE_ERROR`.
const DEVICE_ERROR: u64 = 0x30;

fn new_key(cluster: &Cluster) -> String {
    let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    created["key_id"].as_str().unwrap().to_owned()
}

/// Waits until the node's status contains `part`, and asserts that the node does not open.
fn wait_detail(cluster: &Cluster, id: &str, part: &str) {
    wait_for(&format!("{id} to say {part:?}"), LONG, || {
        let status = cluster.own_status(id)?;
        assert_ne!(status["state"], "open");
        let detail = format!("{} {}", status["detail"].as_str()?, status["hsm_status"].as_str()?);
        detail.contains(part).then_some(())
    });
}

#[test]
#[ignore = "long: a further fault"]
fn a_cluster_with_hsms_opens_unattended_within_ten_seconds_of_a_cold_start() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(3);
    let key = new_key(&cluster);
    for id in ALL {
        assert_eq!(cluster.own_status(id).unwrap()["seal"], "pkcs11");
        cluster.kill(id);
    }
    let started = Instant::now();
    for id in ALL {
        cluster.launch(id, &[]);
    }
    for id in ALL {
        cluster.wait_state(id, "open");
    }
    let took = started.elapsed();
    eprintln!("open {} ms after a cold start", took.as_millis());
    assert!(!is_soak_run() || took <= OPEN_AFTER_START_MAX, "{took:?}");
    encrypt_often(&cluster, &key, &ALL, 10, 2);

    // The token of n3 is missing. n1 and n2 open; n3 reports the cause and opens when the token is
    // back.
    for id in ALL {
        cluster.kill(id);
    }
    cluster.tokens("n3").remove_tokens();
    for id in ALL {
        cluster.launch(id, &[]);
    }
    for id in ["n1", "n2"] {
        cluster.wait_state(id, "open");
    }
    wait_detail(&cluster, "n3", "token");
    encrypt_often(&cluster, &key, &["n1", "n2"], 10, 2);
    cluster.tokens("n3").restore_tokens();
    cluster.wait_state("n3", "open");

    // After a root key rotation, every node wraps its new share, and the HSM keeps no older key.
    let rotated =
        json(cluster.cli().args(["--output", "json", "operator", "rotate-root"])).unwrap();
    assert_eq!(rotated["missing"].as_array().unwrap().len(), 0, "{rotated}");
    for id in ALL {
        wait_for("the older key to be destroyed", LONG, || {
            cluster.log_of(id).contains("were destroyed in the token").then_some(())
        });
        cluster.kill(id);
        cluster.launch(id, &[]);
        cluster.wait_state(id, "open");
    }
    encrypt_often(&cluster, &key, &ALL, 10, 2);
}

/// Sealed nodes cannot commit, so the records still hold the successful checks.
#[test]
fn the_status_names_no_way_by_hsm_after_a_restart_without_the_hsms() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(3);
    let wait_state = |cluster: &Cluster, state: &str| {
        wait_for(&format!("all node shares to be {state}"), LONG, || {
            let output = cluster.cli().args(["--output", "json", "status"]).output().unwrap();
            let status: serde_json::Value = serde_json::from_slice(&output.stdout).ok()?;
            let readiness = &status["restart_readiness"];
            let shares = readiness["node_shares"].as_array()?;
            let count = shares.iter().filter(|share| share["state"] == state).count();
            (count == ALL.len()).then(|| readiness["ways"].to_string())
        })
    };
    assert_eq!(wait_state(&cluster, "unwrapped"), r#"["hsm"]"#);
    // A disk learns of a commit only with later entries.
    encrypt_often(&cluster, &new_key(&cluster), &ALL, 10, 2);
    for id in ALL {
        cluster.kill(id);
        cluster.tokens(id).remove_tokens();
    }
    for id in ALL {
        cluster.launch(id, &[]);
    }
    assert_eq!(wait_state(&cluster, "hsm-failed"), "[]");
}

/// After `operator seal`, the HSM must not unseal the node. Only operator shares can.
#[test]
#[ignore = "long: processor time"]
fn an_hsm_does_not_unseal_a_node_that_an_operator_sealed() {
    if !softhsm::ready() {
        return;
    }
    let cluster = Cluster::start_with_hsms(3);
    let id = cluster.follower();
    run(cluster.cli_at(&id).args(["operator", "seal"]));
    wait_detail(&cluster, &id, "sealed by an operator");
    // Wait for ten rounds of the node's automatic unsealing.
    std::thread::sleep(Duration::from_secs(5));
    assert_eq!(cluster.own_status(&id).unwrap()["state"], "sealed");
    assert!(!cluster.enter_shares(&id, &[1, 2]).stdout.is_empty());
    assert_eq!(cluster.own_status(&id).unwrap()["state"], "sealed");
    cluster.unseal(&id);
}

/// The HSM is slow, fails once, fails always, hangs, or disappears during a call. The node must
/// stay responsive, report the problem, and open when the HSM recovers.
#[test]
#[ignore = "long: waits"]
fn an_hsm_that_misbehaves_neither_hangs_nor_ends_its_node() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(3);
    let key = new_key(&cluster);
    let id = cluster.follower();
    let others: Vec<&str> = ALL.into_iter().filter(|other| *other != id).collect();
    let control = cluster.make_hsm_faulty(&id);
    let decrypt = || vec!["C_Decrypt".to_owned()];

    let faults = [
        ("slow", Faults { delay_ms: 2_000, ..Faults::default() }, ""),
        (
            "an error once",
            Faults { functions: decrypt(), fail_once: Some(DEVICE_ERROR), ..Faults::default() },
            "",
        ),
        (
            "errors always",
            Faults { functions: decrypt(), fail_always: Some(DEVICE_ERROR), ..Faults::default() },
            "HSM",
        ),
        ("hanging", Faults { functions: decrypt(), hang: true, ..Faults::default() }, "answer"),
    ];
    for (what, fault, detail) in faults {
        eprintln!("{what}");
        cluster.kill(&id);
        control.set(&fault);
        cluster.launch(&id, &[]);
        if !detail.is_empty() {
            wait_detail(&cluster, &id, detail);
            encrypt_often(&cluster, &key, &others, 10, 2);
            control.set(&Faults::default());
        }
        cluster.wait_state(&id, "open");
        control.set(&Faults::default());
    }

    cluster.kill(&id);
    control.set(&Faults { delay_ms: 500, ..Faults::default() });
    cluster.launch(&id, &[]);
    wait_for("the node to answer", LONG, || cluster.own_status(&id));
    cluster.tokens(&id).disconnect();
    encrypt_often(&cluster, &key, &others, 10, 2);
    cluster.tokens(&id).reconnect();
    control.set(&Faults::default());
    cluster.wait_state(&id, "open");
    // The process that was launched last still serves.
    encrypt_often(&cluster, &key, &[&id], 10, 2);
}

/// At 2 s per call, the HSM needs about half a minute to wrap a share, longer than the dealer
/// waits. The node must store the share anyway and complete the epoch.
#[test]
#[ignore = "long: waits"]
fn a_node_with_a_slow_hsm_is_dealt_to_all_the_same() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(3);
    let id = cluster.follower();
    let control = cluster.make_hsm_faulty(&id);
    cluster.kill(&id);
    cluster.launch(&id, &[]);
    cluster.wait_state(&id, "open");
    control.set(&Faults { delay_ms: 2_000, ..Faults::default() });
    let mut rotate = cluster.cli();
    rotate.args(["--timeout", "120", "--output", "json", "operator", "rotate-root"]);
    eprintln!("{}", json(&mut rotate).unwrap());
    wait_for("the new epoch to be complete", 3 * LONG, || {
        let status = cluster.status()?;
        (status["share_epoch"] == 2 && status["pending_epoch"].is_null()).then_some(())
    });
    control.set(&Faults::default());
    cluster.kill(&id);
    cluster.launch(&id, &[]);
    cluster.wait_state(&id, "open");
}

/// The only open node is busy with a slow HSM, and must still deliver a new share to a returning
/// node.
#[test]
#[ignore = "long: waits"]
fn a_node_with_a_slow_hsm_gives_others_their_shares_meanwhile() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start(3);
    cluster.kill("n2");
    let rotated =
        json(cluster.cli().args(["--output", "json", "operator", "rotate-root"])).unwrap();
    assert_eq!(rotated["missing"], serde_json::json!(["n2"]), "{rotated}");
    // The share of n1 still has the operator seal. Moving the share to the HSM takes many slow
    // calls.
    cluster.terminate("n1");
    cluster.attach_hsm("n1");
    let control = cluster.make_hsm_faulty("n1");
    control.set(&Faults { delay_ms: 2_000, ..Faults::default() });
    cluster.restart("n1");
    // Without n2, n1 needs a while to find a leader and accept operator shares.
    wait_for("n1 to take the shares", LONG, || {
        cluster.enter_shares("n1", &[1, 2, 3]).status.success().then_some(())
    });
    cluster.wait_state("n1", "open");
    run(&mut cluster.change_seal_command("n1", "pkcs11", &[1, 2, 3]));
    cluster.kill("n3");
    cluster.launch("n2", &[]);
    wait_for("n2 to take the shares", LONG, || {
        cluster.enter_shares("n2", &[1, 2, 3]).status.success().then_some(())
    });
    wait_for("n2 to have its share", LONG, || cluster.shares_of("n2").contains(&2).then_some(()));
    let log = cluster.log_of("n1");
    let is_busy = ["under another seal now", "not under the configured seal"]
        .iter()
        .all(|ended| !log.contains(ended));
    assert!(is_busy, "its HSM was ready sooner, so this shows nothing: {log}");

    control.set(&Faults::default());
    wait_for("n1 to keep its share under its token", LONG, || {
        cluster.log_of("n1").contains("under another seal now").then_some(())
    });
    wait_for("the new epoch to be complete", LONG, || {
        let status = cluster.status()?;
        (status["share_epoch"] == 2 && status["pending_epoch"].is_null()).then_some(())
    });
}

/// A node shuts down cleanly on SIGTERM even while an HSM call hangs.
#[test]
#[ignore = "long: waits"]
fn a_node_stops_though_its_hsm_hangs() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(1);
    let control = cluster.make_hsm_faulty("n1");
    cluster.kill("n1");
    let functions = vec!["C_Decrypt".to_owned()];
    control.set(&Faults { functions, hang: true, ..Faults::default() });
    cluster.launch("n1", &[]);
    wait_detail(&cluster, "n1", "answer");
    cluster.terminate("n1");
    let log = cluster.log_of("n1");
    assert!(log.contains("stopped") && log.contains("ending without it"), "{log}");
    // The node restarts without data loss or repair.
    control.set(&Faults::default());
    cluster.launch("n1", &[]);
    cluster.wait_state("n1", "open");
}

fn change_seal(cluster: &Cluster, id: &str, seal: &str) {
    run(&mut cluster.change_seal_command(id, seal, &[1, 2, 3]));
    wait_for(&format!("{id} to have the seal {seal}"), LONG, || {
        (cluster.own_status(id)?["seal"] == seal).then_some(())
    });
}

/// Migrates the nodes in turn from the operator seal to HSMs and back, under load.
#[test]
#[ignore = "long: a further fault"]
fn nodes_move_from_the_operator_seal_to_hsms_and_back_one_at_a_time() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let key = new_key(&cluster);
    let load = Traffic::start(&cluster, &key, &ALL, 2);
    load.wait_for_more(10);
    for id in ALL {
        cluster.terminate(id);
        cluster.attach_hsm(id);
        cluster.restart(id);
        // The share still has the operator seal, so operators must unseal once more.
        cluster.unseal(id);
        change_seal(&cluster, id, "pkcs11");
        cluster.kill(id);
        cluster.launch(id, &[]);
        cluster.wait_state(id, "open");
        load.wait_for_more(10);
    }
    for id in ALL {
        cluster.set_seal(id, "pkcs11", "operator");
        cluster.terminate(id);
        cluster.launch(id, &[]);
        // The HSM unwraps the share for the last time.
        cluster.wait_state(id, "open");
        change_seal(&cluster, id, "operator");
        cluster.kill(id);
        cluster.restart(id);
        wait_detail(&cluster, id, "operator shares");
        cluster.unseal(id);
        load.wait_for_more(10);
    }
    load.stop();
}
