//! `operator prove`, `operator unseal --all`, `doctor --before` and `--after`, and `server --check`.

use std::fs;
use std::process::Command;

use conclave_analysis::activity::{Activity, EventKind};
use conclave_input::time::now_ms;
use conclave_proto::seal::SignedApproval;
use conclave_proto::v1::cluster_client::ClusterClient;
use conclave_proto::v1::{ProveShareRequest, StatusRequest};
use conclave_seal::operator::share_proof;
use conclave_seal::operator_share::OperatorShare;
use serde_json::{Value, json};

use crate::harness::observer::{doctor, problems};
use crate::harness::tls::{Ca, Certificate, channel};
use crate::harness::{Cluster, LONG, conclave, json, run, spare_node, wait_for};

const MINUTE_MS: u64 = 60_000;

fn with_shares(cluster: &Cluster, args: &[&str], shares: &[usize]) -> Command {
    let mut command = cluster.cli();
    command.args(["--output", "json"]).args(args);
    for share in shares {
        command.arg("--share-file").arg(cluster.share_file(*share));
    }
    command
}

fn error_of(command: &mut Command) -> String {
    json(command).unwrap_err()
}

#[test]
fn only_a_fresh_signature_of_a_current_share_is_a_proof() {
    let cluster = Cluster::start(1);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = |principal: &str| {
        let _entered = runtime.enter();
        let own = Certificate::load(&cluster.pki(), principal);
        ClusterClient::new(channel(&cluster.node("n1").api, &own, &Ca::of(&cluster.pki())))
    };
    let send = |principal: &str, proof: &SignedApproval| {
        let request = ProveShareRequest { proof: Some(proof.clone()) };
        let response = runtime.block_on(client(principal).prove_share(request));
        response.map(|it| it.into_inner().share).map_err(|status| status.message().to_owned())
    };
    let proved_ms = || {
        let status = runtime.block_on(client("dev").status(StatusRequest::default())).unwrap();
        let shares = status.into_inner().restart_readiness.unwrap().operator_shares;
        shares.iter().map(|share| share.proved_ms).collect::<Vec<_>>()
    };
    let share = fs::read_to_string(cluster.share_file(2)).unwrap();
    let share = OperatorShare::from_text(share.trim()).unwrap();
    let now_ms = now_ms();
    let sign = |principal, time_ms| share_proof::sign(&share, principal, time_ms);

    for (principal, proof, reason) in [
        ("dev", sign("dev", now_ms - 20 * MINUTE_MS), "more than 15 minutes"),
        ("dev", sign("dev", now_ms + 30 * MINUTE_MS), "more than 15 minutes"),
        (
            "dev",
            SignedApproval { operator: 3, ..sign("dev", now_ms) },
            "not a current operator share",
        ),
        ("dev", SignedApproval::default(), "no share proof"),
        ("operator", sign("dev", now_ms), "no share proof of this principal"),
        ("key-user", sign("key-user", now_ms), "conclave:ProveShare"),
    ] {
        let refusal = send(principal, &proof).unwrap_err();
        assert!(refusal.contains(reason), "{refusal}");
    }
    assert_eq!(proved_ms(), [0; 5]);

    // A replay neither refreshes a proof nor brings back an older proof.
    let (early_ms, early) = (now_ms - MINUTE_MS, sign("dev", now_ms - MINUTE_MS));
    for (proof, expected_ms) in
        [(&early, early_ms), (&early, early_ms), (&sign("dev", now_ms), now_ms), (&early, now_ms)]
    {
        assert_eq!(send("dev", proof), Ok(2));
        assert_eq!(proved_ms(), [0, expected_ms, 0, 0, 0]);
    }
    let audit =
        json(cluster.cli().args(["--output", "json", "audit", "list", "--action", "ProveShare"]));
    assert_eq!(audit.unwrap()["entries"].as_array().unwrap().len(), 10);

    // All operators prove at the same moment.
    std::thread::scope(|scope| {
        for share in 1..=5 {
            let mut prove = with_shares(&cluster, &["operator", "prove"], &[share]);
            scope.spawn(move || assert_eq!(json(&mut prove).unwrap()["proved"][0]["share"], share));
        }
    });
    let readiness = &cluster.status().unwrap()["restart_readiness"];
    assert_eq!(readiness["ways"], json!(["operators"]));
    assert_eq!(readiness["single_losses"], json!(["node n1"]));

    let mut deal = with_shares(&cluster, &["operator", "deal"], &[1, 2, 3]);
    run(deal.arg("--shares-out").arg(cluster.dir.path().join("new-shares")));
    assert_eq!(proved_ms(), [0; 5]);
    let refusal = error_of(&mut with_shares(&cluster, &["operator", "prove"], &[1]));
    assert!(refusal.contains("not a current operator share"), "{refusal}");
}

#[test]
#[ignore = "long: processor time"]
fn one_command_unseals_all_nodes_and_doctor_compares_before_and_after() {
    let mut cluster = Cluster::start(3);
    let path = cluster.dir.path().join("before.json");
    let before = path.to_str().unwrap();
    run(&mut with_shares(&cluster, &["operator", "prove"], &[1, 2, 3, 4, 5]));
    assert_eq!(doctor(cluster.cli(), &["--before", before]).0, 0);
    let old_code = fs::read_to_string(cluster.node("n3").start_code_file()).unwrap();
    let old_code = old_code.trim().replace(' ', "=");
    for id in cluster.names() {
        cluster.kill(&id);
    }
    for id in cluster.names() {
        cluster.restart(&id);
    }
    let unseal = |mut command: Command| {
        let output = command.output().unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let nodes = report["nodes"].as_array().unwrap().iter();
        let line = |node: &Value| format!("{} {} {}", node["node"], node["state"], node["detail"]);
        (output.status.success(), nodes.map(line).collect::<Vec<_>>())
    };
    let command =
        |shares: &[usize]| with_shares(&cluster, &["operator", "unseal", "--all"], shares);

    // One operator has the code of n1, no code of n2, and the code of an earlier process of n3.
    let mut first = command(&[1]);
    first.env("CONCLAVE_START_CODES", cluster.node("n1").start_code_file());
    first.args(["--start-code", &old_code]);
    let (is_done, nodes) = unseal(first);
    assert!(!is_done && nodes[0].contains("1 of 3 operator shares given"), "{nodes:?}");
    assert!(nodes[1].contains("skipped") && nodes[2].contains("not the start code"), "{nodes:?}");
    for id in ["n2", "n3"] {
        assert_eq!(cluster.own_status(id).unwrap()["unseal_progress"], 0);
    }

    assert!(unseal(command(&[1, 2, 3])).0);
    cluster.names().iter().for_each(|id| cluster.wait_state(id, "open"));
    let (is_done, nodes) = unseal(command(&[1, 2, 3]));
    assert!(is_done && nodes.iter().all(|node| node.contains("no share was sent")), "{nodes:?}");

    let mut single = cluster.cli();
    single.args(["operator", "unseal", "--share-file"]).arg(cluster.share_file(1));
    let note = String::from_utf8(single.output().unwrap().stderr).unwrap();
    assert!(note.contains("first of 3 endpoints") && note.contains("add --all"), "{note}");

    run(cluster.cli().args(["operator", "rotate-root"]));
    let report = wait_for("doctor to pass", LONG, || {
        let (code, report) = doctor(cluster.cli(), &["--after", before]);
        (code == 0).then_some(report)
    });
    assert!(report["changes"].as_array().unwrap().contains(&json!("root key: 1 -> 2")), "{report}");

    // The file describes a longer history, another history, and another cluster.
    let saved: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    let other_head = ("audit_head", json!("00".repeat(32)));
    for (fields, problem) in [
        (vec![("audit_size", json!(1_000_000))], "history-lost"),
        (vec![other_head.clone()], "history-lost"),
        (vec![other_head, ("audit_verifier_key", json!("other"))], "other-cluster"),
    ] {
        let mut changed = saved.clone();
        for (field, value) in &fields {
            changed[*field] = value.clone();
        }
        fs::write(&path, changed.to_string()).unwrap();
        let (code, report) = doctor(cluster.cli(), &["--after", before]);
        assert!(code == 1 && problems(&report).contains(problem), "{fields:?}: {report}");
    }
    check_activity(&mut cluster);
}

/// The status of a cluster that has just restarted tells its recent past, and then a lost node.
fn check_activity(cluster: &mut Cluster) {
    let leader = cluster.leader();
    let lost = cluster.follower();
    let survivor = cluster.names().into_iter().find(|id| *id != leader && *id != lost).unwrap();
    run(cluster.cli_at(&leader).args(["key", "create"]));
    assert!(json(cluster.cli_at(&survivor).args(["key", "describe", "alias/none"])).is_err());
    cluster.kill(&lost);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut client = {
        let _entered = runtime.enter();
        let own = Certificate::load(&cluster.pki(), "key-user");
        ClusterClient::new(channel(&cluster.node(&leader).api, &own, &Ca::of(&cluster.pki())))
    };
    let activity = wait_for("the loss and the refusal to be reported", LONG, || {
        let status = runtime.block_on(client.status(StatusRequest::default())).ok()?;
        let activity = Activity::of(status.get_ref())?;
        let last = activity.events.iter().find(|event| event.node == lost)?.kind;
        let has_refusal = activity.traffic.as_ref()?.nodes.get(&survivor)?.refused > 0;
        (last == EventKind::Lost && has_refusal).then_some(activity)
    });
    for kind in [EventKind::Started, EventKind::Opened, EventKind::Elected] {
        assert!(activity.events.iter().any(|it| it.kind == kind && it.node == leader), "{kind:?}");
    }
    let traffic = activity.traffic.unwrap();
    assert!(traffic.nodes[&leader].p99_ms.is_some(), "{traffic:?}");
    let missing = format!("{lost} does not answer");
    assert!(activity.gaps.iter().any(|gap| gap.starts_with(&missing)), "{:?}", activity.gaps);
}

#[test]
fn a_check_of_the_configuration_finds_mistakes_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let pki = dir.path().join("pki");
    run(conclave().args(["pki", "init", "--cluster", "test", "--dir"]).arg(&pki));
    let node = spare_node(&pki, &dir.path().join("n1"), "n1");
    let good = fs::read_to_string(&node.config).unwrap();
    let check = |text: &str| {
        fs::write(&node.config, text).unwrap();
        json(
            conclave()
                .args(["--output", "json", "server", "--check", "--config"])
                .arg(&node.config),
        )
    };
    let files = || fs::read_dir(dir.path().join("n1")).unwrap().count();
    let (files_before, _running_node) = (files(), std::net::TcpListener::bind(&node.api).unwrap());
    assert_eq!(check(&good).unwrap()["node"], "n1");
    assert_eq!(files(), files_before);

    let hsm = |module: &str| {
        format!(
            "{good}[seal.pkcs11]\nmodule = {module:?}\ntoken_label = \"n1\"\npin_file = \"pin\"\n"
        )
    };
    for (text, reason) in [
        (good.replace("zone", "znoe"), "znoe"),
        (good.replace("n1.key", "missing.key"), "missing.key"),
        (good.replace("[peer]", "advertise = \"other.test:7400\"\n[peer]"), "not for that host"),
        (good.replace(&node.peer, &node.api), "peer.listen"),
        (format!("{good}[restart_readiness]\ncheck_share_every = \"2d\""), "check_share_every"),
        (hsm("/missing.so"), "seal.pkcs11.module"),
        (hsm("/bin/sh"), "cannot read the PIN"),
    ] {
        let error = check(&text).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}
