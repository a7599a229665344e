//! Actions that need the approval of k operators, and attacks with fewer operator shares.

use std::path::PathBuf;
use std::process::Command;

use conclave_crypto::{HpkePublicKey, SystemEntropy};
use conclave_hsm_faults::softhsm;
use conclave_input::time::unix_time;
use conclave_proto::seal::AddNode;
use conclave_proto::v1::cluster_client::ClusterClient;
use conclave_proto::v1::{GetStartKeysRequest, UnsealRequest};
use conclave_seal::DomainId;
use conclave_seal::approval::{self, Action, VALID_MS_DEFAULT};
use conclave_seal::operator_share::OperatorShare;
use conclave_seal::start_code::{Method, SHARE_SEPARATOR, encrypt_request};

use crate::harness::tls::{Ca, Certificate, channel};
use crate::harness::{Cluster, LONG, run, wait_for, with_each_seal};

fn refused(command: &mut Command, why: &str) {
    let output = command.output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains(why), "{why}: {stderr}");
}

fn approve(cluster: &Cluster, node: &str, operator: usize) -> PathBuf {
    approve_action(cluster, &["--add-node", node], operator)
}

/// Writes the approval of one operator to a file.
fn approve_action(cluster: &Cluster, action: &[&str], operator: usize) -> PathBuf {
    let mut command = cluster.cli();
    command.args(["operator", "approve"]).args(action).arg("--share-file");
    let approval = run(command.arg(cluster.share_file(operator)));
    let file = cluster.dir.path().join(format!("approval-{}", uuid::Uuid::new_v4()));
    std::fs::write(&file, approval).unwrap();
    file
}

fn add_with(cluster: &Cluster, node: &str, approvals: &[PathBuf]) -> Command {
    let mut command = cluster.add_command_approved_by(&[node], &[]);
    for approval in approvals {
        command.arg("--approval").arg(approval);
    }
    command
}

#[test]
fn one_operator_admits_nobody() {
    with_each_seal(1, |cluster| {
        cluster.add_similar_node("n2");
        let shares = [1, 2, 3].map(|number| cluster.share_file(number));
        let too_few = |found: usize| format!("{found} operators approved this, and 3 must");
        for (given, counted) in [
            (vec![], 0),
            (vec![&shares[0]], 1),
            (vec![&shares[0], &shares[1]], 2),
            (vec![&shares[0], &shares[1], &shares[1]], 2),
        ] {
            let given: Vec<PathBuf> = given.into_iter().cloned().collect();
            refused(&mut cluster.add_command_approved_by(&["n2"], &given), &too_few(counted));
        }

        // Approvals that have expired, and approvals for another domain.
        let code = std::fs::read_to_string(cluster.node("n2").start_code_file()).unwrap();
        let start_code = code.trim().strip_prefix("n2 ").unwrap().to_owned();
        let action = Action::AddNode(AddNode { name: "n2".to_owned(), start_code });
        let now_ms = u64::try_from(unix_time().as_millis()).unwrap();
        for (signed_ms, domain, why) in [
            (now_ms - VALID_MS_DEFAULT - 1, cluster.domain_id("n1"), "has expired"),
            (now_ms, DomainId([1; 16]), "belongs to another domain"),
        ] {
            let approvals = shares.each_ref().map(|file| {
                let share = OperatorShare::from_text(&std::fs::read_to_string(file).unwrap());
                let share = OperatorShare { domain, ..share.unwrap() };
                let signed = approval::sign(&action, &share, signed_ms, VALID_MS_DEFAULT);
                let file = cluster.dir.path().join(format!("signed-{}", share.share.x));
                std::fs::write(&file, approval::to_text(&signed)).unwrap();
                file
            });
            refused(&mut add_with(cluster, "n2", &approvals), why);
        }

        // An approval is valid only for the process that was approved.
        let old: Vec<PathBuf> = [1, 2, 3].map(|operator| approve(cluster, "n2", operator)).into();
        cluster.kill("n2");
        cluster.restart("n2");
        refused(&mut add_with(cluster, "n2", &old), &too_few(0));
        let mut wrong_machine = cluster.add_command(&["n2"]);
        wrong_machine.args(["--start-code", "n2=K7QF2-MZD4A-K7QF2-MZD4A-K7QF2"]);
        refused(&mut wrong_machine, "this is not the start code of");
        assert_eq!(cluster.nodes_at("n1").unwrap().len(), 1);

        // Three operators approve independently.
        let new: Vec<PathBuf> = [5, 2, 4].map(|operator| approve(cluster, "n2", operator)).into();
        run(&mut add_with(cluster, "n2", &new));
        let listed =
            run(cluster.cli().args(["--output", "json", "audit", "list", "--action", "AddNodes"]));
        let listed = String::from_utf8(listed).unwrap();
        assert!(listed.contains("2,4,5"), "the audit log does not name who approved: {listed}");
    });
}

/// One person changes the configuration of a node, so that the node would open without operators.
#[test]
fn the_configuration_alone_changes_no_seal() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start(1);
    cluster.terminate("n1");
    cluster.attach_hsm("n1");
    cluster.restart("n1");
    cluster.unseal("n1");
    refused(&mut cluster.change_seal_command("n1", "pkcs11", &[1, 2]), "and 3 must");
    refused(&mut cluster.change_seal_command("n1", "operator", &[1, 2, 3]), "restart the node");
    run(cluster.cli().args(["operator", "rotate-root"]));
    let status = cluster.own_status("n1").unwrap();
    assert_eq!(status["seal"], "operator");
    assert!(status["detail"].as_str().unwrap().contains("change-seal n1 --to pkcs11"), "{status}");

    let approved_change = |cluster: &Cluster| {
        let mut change = cluster.change_seal_command("n1", "pkcs11", &[]);
        for operator in [2, 3, 5] {
            let action = ["--change-seal", "n1", "--to", "pkcs11"];
            change.arg("--approval").arg(approve_action(cluster, &action, operator));
        }
        change
    };
    let mut before_the_restart = approved_change(&cluster);
    cluster.kill("n1");
    cluster.restart("n1");
    assert_eq!(cluster.own_status("n1").unwrap()["detail"], "waiting for operator shares");
    cluster.unseal("n1");
    refused(&mut before_the_restart, "approve again");
    run(&mut approved_change(&cluster));
    wait_for("the new seal", LONG, || {
        (cluster.own_status("n1")?["seal"] == "pkcs11").then_some(())
    });
}

#[test]
#[ignore = "long: processor time"]
fn one_wrong_share_is_refused_alone_and_the_right_shares_count() {
    with_each_seal(3, |cluster| {
        let id = cluster.follower();
        let mut wrong =
            OperatorShare::from_text(&std::fs::read_to_string(cluster.share_file(4)).unwrap())
                .unwrap();
        wrong.share.x = 2;
        let wrong_file = cluster.dir.path().join("wrong");
        std::fs::write(&wrong_file, wrong.to_text().expose()).unwrap();
        run(cluster.cli_at(&id).args(["operator", "seal"]));
        wait_for("the first share to be taken", LONG, || {
            cluster.enter_shares(&id, &[1]).status.success().then_some(())
        });
        let mut unseal = cluster.cli_at(&id);
        unseal.args(["operator", "unseal", "--share-file"]).arg(&wrong_file);
        refused(&mut unseal, "operator share 2 is wrong");
        assert!(cluster.enter_shares(&id, &[2, 3]).status.success());
        cluster.wait_state(&id, "open");
    });
}

/// An impostor has the TLS key, the disk and the address of the node. The operator enters the start
/// code of the real machine.
#[test]
fn an_impostor_is_not_unsealed() {
    with_each_seal(1, |cluster| {
        let shown = std::fs::read_to_string(cluster.node("n1").start_code_file()).unwrap();
        cluster.kill("n1");
        // The impostor has no HSM.
        let environment = std::mem::take(&mut cluster.nodes[0].env);
        cluster.restart("n1");
        cluster.nodes[0].env = environment;
        let mut unseal = cluster.cli_at("n1");
        unseal.env_remove("CONCLAVE_START_CODES").args(["operator", "unseal", "--start-code"]);
        unseal.arg(shown.trim().replace(' ', "="));
        for number in [1, 2, 3] {
            unseal.arg("--share-file").arg(cluster.share_file(number));
        }
        refused(&mut unseal, "Nothing secret was sent");
        assert_eq!(cluster.own_status("n1").unwrap()["state"], "sealed");
    });
}

/// An attacker recorded an encrypted unseal request and replays the request later.
#[test]
fn recorded_shares_do_not_open_a_node_that_was_sealed_since() {
    let mut cluster = Cluster::start(3);
    let id = cluster.follower();
    cluster.kill(&id);
    cluster.restart(&id);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _inside = runtime.enter();
    let own = Certificate::load(&cluster.pki(), "dev");
    let channel = channel(&cluster.node(&id).api, &own, &Ca::of(&cluster.pki()));
    let mut client = ClusterClient::new(channel);
    let keys = runtime.block_on(client.get_start_keys(GetStartKeysRequest {})).unwrap();
    let start_key = HpkePublicKey::from_bytes(&keys.into_inner().start_key).unwrap();
    let read =
        |number| std::fs::read_to_string(cluster.share_file(number)).unwrap().trim().to_owned();
    let shares = [1, 2, 3].map(read).join(SHARE_SEPARATOR);
    let (encrypted, _) =
        encrypt_request(Method::Unseal, shares.as_bytes(), &start_key, &mut SystemEntropy).unwrap();
    let recorded = UnsealRequest { encrypted };
    runtime.block_on(client.unseal(recorded.clone())).unwrap();
    cluster.wait_state(&id, "open");

    run(cluster.cli_at(&id).args(["operator", "seal"]));
    let refused = runtime.block_on(client.unseal(recorded)).unwrap_err();
    assert!(refused.message().contains("start code"), "{refused}");
    assert_eq!(cluster.own_status(&id).unwrap()["state"], "sealed");
    cluster.unseal(&id);
}

/// All new operator shares go to one person. The approvals name the person, so stolen approvals are
/// useless.
#[test]
fn approved_shares_go_to_the_principal_that_operators_named() {
    let cluster = Cluster::start(1);
    let approve = |principal: &str, operator: usize| {
        let mut command = crate::harness::conclave();
        command.args(["operator", "approve", "--deal", "2-of-3", "--principal", principal]);
        let approval = run(command.arg("--share-file").arg(cluster.share_file(operator)));
        let file = cluster.dir.path().join(format!("{principal}-{operator}"));
        std::fs::write(&file, approval).unwrap();
        file
    };
    let deal = |principal: &str| {
        let mut command = cluster.cli();
        command.args(["operator", "deal", "--shares", "2-of-3", "--shares-out"]);
        command.arg(cluster.dir.path().join(format!("for-{principal}")));
        for operator in [1, 2, 3] {
            command.arg("--approval").arg(approve(principal, operator));
        }
        command
    };
    refused(&mut deal("somebody-else"), "0 operators approved this, and 3 must. 3 of the given");
    run(&mut deal("dev"));
}
