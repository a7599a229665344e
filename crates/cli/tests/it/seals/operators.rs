//! Replacing the operator shares, and opening a domain with only the operator shares.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::harness::{Cluster, LONG, json, run, run_with_input, wait_for};
use conclave_hsm_faults::softhsm;
use serde_json::Value;

const ALL: [&str; 3] = ["n1", "n2", "n3"];

fn with_shares<'a>(command: &'a mut Command, files: &[PathBuf]) -> &'a mut Command {
    for file in files {
        command.arg("--share-file").arg(file);
    }
    command
}

/// The operator shares from `operator init`.
fn initial_shares(cluster: &Cluster, numbers: &[usize]) -> Vec<PathBuf> {
    numbers.iter().map(|number| cluster.share_file(*number)).collect()
}

fn new_shares(dir: &Path, numbers: &[usize]) -> Vec<PathBuf> {
    numbers.iter().map(|number| dir.join(format!("operator-share-{number}"))).collect()
}

fn deal(cluster: &Cluster, shares: &[PathBuf], split: &str, out: &Path) -> Output {
    let mut command = cluster.cli_at("n1");
    command.args(["--output", "json", "operator", "deal", "--shares", split, "--shares-out"]);
    with_shares(command.arg(out), shares).output().unwrap()
}

fn unseal(cluster: &Cluster, id: &str, shares: &[PathBuf]) -> Output {
    let mut command = cluster.cli_at(id);
    with_shares(command.args(["operator", "unseal"]), shares).output().unwrap()
}

fn recover(cluster: &Cluster, id: &str, shares: &[PathBuf]) -> Output {
    let mut command = cluster.cli_at(id);
    with_shares(command.args(["operator", "recover"]), shares).output().unwrap()
}

fn output_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Restarts a node and waits until it has caught up with the share epochs.
fn restart(cluster: &mut Cluster, id: &str) {
    cluster.kill(id);
    cluster.restart(id);
    wait_for("the node to know its share epoch", LONG, || {
        let status = cluster.own_status(id)?;
        status["detail"].as_str()?.contains("operator shares").then_some(())
    });
}

/// A dealing needs k current shares. Afterwards only the new shares unseal a node.
#[test]
#[ignore = "long: processor time"]
fn new_operator_shares_take_the_place_of_the_old_ones() {
    let mut cluster = Cluster::start(3);
    let out = tempfile::tempdir().unwrap();
    let (first, second) = (out.path().join("first"), out.path().join("second"));
    let old = initial_shares(&cluster, &[1, 2, 3, 4, 5]);

    let too_few = deal(&cluster, &old[..2], "2-of-3", &first);
    assert!(output_text(&too_few).contains("2 operators approved"), "{}", output_text(&too_few));
    let twice = [old[0].clone(), old[1].clone(), old[0].clone()];
    let twice = deal(&cluster, &twice, "2-of-3", &first);
    assert!(output_text(&twice).contains("2 operators approved"), "{}", output_text(&twice));
    let status = cluster.status().unwrap();
    assert_eq!((&status["operator_generation"], &status["share_epoch"]), (&1.into(), &1.into()));

    let dealt = deal(&cluster, &old[1..4], "2-of-3", &first);
    assert!(dealt.status.success(), "{}", output_text(&dealt));
    let status = cluster.status().unwrap();
    assert_eq!(status["operator_generation"], 2);
    assert_eq!((&status["operator_threshold"], &status["operator_shares"]), (&2.into(), &3.into()));
    for id in ALL {
        wait_for("only the new share to be left", LONG, || {
            (cluster.shares_of(id) == [2].into()).then_some(())
        });
    }

    restart(&mut cluster, "n2");
    let refused = unseal(&cluster, "n2", &old[..3]);
    assert!(output_text(&refused).contains("generation"), "{}", output_text(&refused));
    let new = new_shares(&first, &[1, 2, 3]);
    unseal(&cluster, "n2", &new[..1]);
    assert_eq!(cluster.own_status("n2").unwrap()["state"], "sealed");
    assert!(unseal(&cluster, "n2", &new[2..]).status.success());
    cluster.wait_state("n2", "open");

    // Replaced shares cannot approve a dealing.
    let refused = deal(&cluster, &old[..3], "3-of-5", &second);
    assert!(output_text(&refused).contains("was replaced"), "{}", output_text(&refused));
    assert!(deal(&cluster, &new[..2], "3-of-5", &out.path().join("third")).status.success());
    assert_eq!(cluster.status().unwrap()["operator_generation"], 3);
}

/// The domain key is rotated during a dealing of operator shares. The dealing depends on the domain
/// keys and must restart. Both changes take effect.
#[test]
#[ignore = "long: a further fault"]
fn a_new_domain_key_in_the_middle_of_a_dealing_does_not_end_it() {
    let mut cluster = Cluster::start(3);
    let out = tempfile::tempdir().unwrap();
    let dir = out.path().join("new");
    // The dealing stalls until n3 responds or the dealer times out.
    cluster.stop_process("n3");
    let steps = |step: &str, outcome: &str| {
        let mut list = cluster.cli_at("n2");
        list.args(["--output", "json", "audit", "list", "--action", "DealOperatorShares"]);
        let listed = json(list.args(["--outcome", outcome])).ok()?;
        let is_such = |entry: &&Value| {
            let parameters = entry["parameters"].as_array().unwrap();
            parameters.iter().any(|it| it["name"] == "step" && it["value"] == step)
        };
        Some(listed["entries"].as_array()?.iter().filter(is_such).count())
    };
    let dealing = std::thread::scope(|scope| {
        let dealing = scope.spawn(|| {
            let mut command = cluster.cli_at("n1");
            command.args(["--timeout", "120", "operator", "deal", "--shares", "2-of-3"]);
            command.arg("--shares-out").arg(&dir);
            with_shares(&mut command, &initial_shares(&cluster, &[1, 2, 3])).output().unwrap()
        });
        wait_for("the dealing to have begun", LONG, || {
            (steps("deal", "success")? == 1).then_some(())
        });
        run(cluster.cli_at("n2").args(["operator", "rotate-domain-key"]));
        cluster.continue_process("n3");
        dealing.join().unwrap()
    });
    assert!(dealing.status.success(), "{}", output_text(&dealing));
    assert_eq!(
        steps("deal", "success"),
        Some(2),
        "it did not begin anew: {}",
        output_text(&dealing)
    );
    assert_eq!(steps("commit", "success"), Some(1));
    // The dealing brings one more domain key.
    wait_for("the dealing to be complete, under the new domain key", LONG, || {
        let status = cluster.status()?;
        let is_new = status["operator_generation"] == 2 && status["domain_key"] == 3;
        (is_new && status["pending_epoch"].is_null()).then_some(())
    });
    for id in ALL {
        restart(&mut cluster, id);
        assert!(unseal(&cluster, id, &new_shares(&dir, &[1, 3])).status.success());
        cluster.wait_state(id, "open");
    }
}

/// A node that missed the dealing accepts the old operator shares until its new share is stored.
#[test]
#[ignore = "long: a further fault"]
fn a_node_that_was_away_is_unsealed_with_the_shares_it_knows() {
    let mut cluster = Cluster::start(3);
    let out = tempfile::tempdir().unwrap();
    let dir = out.path().join("new");
    cluster.kill("n3");
    let old = initial_shares(&cluster, &[1, 2, 3]);
    let dealt = deal(&cluster, &old, "2-of-2", &dir);
    assert!(dealt.status.success(), "{}", output_text(&dealt));
    let again = deal(&cluster, &old, "2-of-2", &out.path().join("again"));
    assert!(!again.status.success());
    cluster.restart("n3");
    // n3 accepts only the old operator shares at first. After catching up, n3 receives a new share
    // and accepts only the new operator shares.
    let new = new_shares(&dir, &[1, 2]);
    wait_for("n3 to take the shares that it knows", LONG, || {
        let taken = |shares| unseal(&cluster, "n3", shares).status.success();
        (taken(&old) || taken(&new)).then_some(())
    });
    cluster.wait_state("n3", "open");
    wait_for("the new dealing to be complete", LONG, || {
        let status = cluster.status()?;
        (status["share_epoch"] == 2 && status["pending_epoch"].is_null()).then_some(())
    });
    for id in ALL {
        restart(&mut cluster, id);
        assert!(!unseal(&cluster, id, &old).status.success());
        assert!(unseal(&cluster, id, &new).status.success());
        cluster.wait_state(id, "open");
    }
}

/// Only the recipient can read a share, even on the machine that writes the files.
#[test]
fn new_shares_can_be_encrypted_to_each_operator_by_age() {
    let mut cluster = Cluster::start(1);
    let out = tempfile::tempdir().unwrap();
    let dir = out.path().join("new");
    let people: Vec<age::x25519::Identity> =
        (0..2).map(|_| age::x25519::Identity::generate()).collect();
    let old = initial_shares(&cluster, &[1, 2, 3]);
    let command = |people: &[age::x25519::Identity]| {
        let mut command = cluster.cli_at("n1");
        command.args(["operator", "deal", "--shares", "2-of-2", "--shares-out"]).arg(&dir);
        for person in people {
            command.args(["--recipient", &person.to_public().to_string()]);
        }
        with_shares(&mut command, &old).output().unwrap()
    };
    let refused = command(&people[..1]);
    assert!(output_text(&refused).contains("one for each"), "{}", output_text(&refused));
    let dealt = command(&people);
    assert!(dealt.status.success(), "{}", output_text(&dealt));

    let shares: Vec<PathBuf> = [1, 2]
        .map(|number| {
            let file = dir.join(format!("operator-share-{number}.age"));
            let encrypted = std::fs::read(&file).unwrap();
            assert!(age::decrypt(&people[number % 2], &encrypted).is_err());
            let share = age::decrypt(&people[number - 1], &encrypted).unwrap();
            let plain = out.path().join(number.to_string());
            std::fs::write(&plain, share).unwrap();
            plain
        })
        .to_vec();
    restart(&mut cluster, "n1");
    assert!(unseal(&cluster, "n1", &shares).status.success());
    cluster.wait_state("n1", "open");
}

/// All HSMs are gone. The nodes get the operators' seal, k operator shares open one of them, and a new
/// dealing gives every node a share again.
#[test]
#[ignore = "long: a further fault"]
fn when_all_hsms_are_lost_k_operator_shares_open_the_domain_and_deal_anew() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(3);
    let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    let key = created["key_id"].as_str().unwrap().to_owned();
    let encrypted = run_with_input(cluster.cli().args(["encrypt", "--key", &key]), b"kept");
    for id in ALL {
        cluster.kill(id);
        cluster.tokens(id).remove_tokens();
        cluster.set_seal(id, "pkcs11", "operator");
    }
    for id in ALL {
        cluster.launch(id, &[]);
    }
    for id in ALL {
        wait_for(&format!("{id} to miss its HSM"), LONG, || {
            let status = cluster.own_status(id)?;
            let missed = status["detail"].as_str()?.contains("HSM");
            (status["state"] == "sealed" && missed).then_some(())
        });
    }
    let shares = initial_shares(&cluster, &[2, 4, 5]);
    let refused = unseal(&cluster, "n1", &shares);
    assert!(output_text(&refused).contains("HSM"), "{}", output_text(&refused));
    let refused = recover(&cluster, "n1", &shares[..2]);
    assert!(output_text(&refused).contains("2 distinct"), "{}", output_text(&refused));
    assert_eq!(cluster.own_status("n1").unwrap()["state"], "sealed");

    for id in ALL {
        let recovered = recover(&cluster, id, &shares);
        assert!(recovered.status.success(), "{}", output_text(&recovered));
    }
    ALL.iter().for_each(|id| cluster.wait_state(id, "open"));
    run(cluster.cli_at("n1").args(["operator", "rotate-root"]));
    restart(&mut cluster, "n2");
    assert!(unseal(&cluster, "n2", &shares).status.success());
    for id in ALL {
        cluster.wait_state(id, "open");
        let opened = run_with_input(cluster.cli_at(id).args(["decrypt"]), &encrypted.stdout);
        assert_eq!(opened.stdout, b"kept");
    }
    for action in ["Recover", "RotateRoot"] {
        let listed = cluster.cli().args(["audit", "list", "--action", action]).output().unwrap();
        assert!(String::from_utf8_lossy(&listed.stdout).contains(action), "{listed:?}");
    }
}

#[test]
fn only_an_operator_seals_a_node_and_other_attempts_are_audited() {
    let cluster = Cluster::start(1);
    let others = ["key-user", "key-administrator", "auditor"];
    for principal in others {
        let refused = json(cluster.cli_as(principal).args(["operator", "seal"])).unwrap_err();
        assert!(refused.contains("AccessDenied"), "{principal}: {refused}");
    }
    assert_eq!(cluster.own_status("n1").unwrap()["state"], "open");
    let audited = |filter: &str| {
        let list = format!("audit list --action SealNode {filter}");
        json(&mut cluster.command(&list, &[])).unwrap()["entries"].as_array().unwrap().len()
    };
    assert_eq!(others.map(|principal| audited(&format!("--principal {principal}"))), [1; 3]);
    assert_eq!(audited("--outcome success"), 0);

    run(cluster.cli_as("operator").args(["operator", "seal"]));
    cluster.wait_state("n1", "sealed");
}
