//! P5 and P6: the behaviour of a sealed node, and the conditions for unsealing.

use std::fs;
use std::process::Output;

use crate::harness::{Cluster, LONG, json, run, wait_for};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_proto::seal::OperatorShare;
use prost::Message;
use serde_json::Value;

/// The number of operator shares needed to unwrap a node's share.
const OPERATORS: usize = 3;

/// P6. Two open nodes of three serve, and leadership can move from one to the other. The sealed node counts as a node
/// that is down.
#[test]
fn a_sealed_node_is_silent_and_the_others_go_on() {
    let cluster = Cluster::start(3);
    let key = create_key(&cluster, "n1");
    let leader = cluster.leader();
    let [sealed, other] = others(&cluster, &leader);
    run(cluster.cli_at(&sealed).args(["operator", "seal"]));
    cluster.wait_state(&sealed, "sealed");
    let before = cluster.own_status(&sealed).unwrap()["audit_size"].as_u64().unwrap();
    wait_for("the status to warn", LONG, || {
        (cluster.status_at(&other)?["spare_voters"] == 0).then_some(())
    });
    let metrics = crate::harness::tls::Metrics::of(&cluster, &leader);
    assert_eq!(metrics.value("conclave_spare_voters"), 0);
    assert_eq!(metrics.value("conclave_peer_false_proofs_total"), 0);

    let drained = run(cluster.cli_at(&other).args(["node", "drain", &leader]));
    let drained = String::from_utf8(drained).unwrap();
    assert!(drained.contains("Do not stop"), "{drained}");
    wait_for("the other open node to lead", LONG, || {
        (cluster.status_at(&other)?["leader"] == other.as_str()).then_some(())
    });
    run(cluster.cli_at(&other).args(["node", "undrain", &leader]));
    encrypt(&cluster, &leader, &key).unwrap();
    encrypt(&cluster, &other, &key).unwrap();
    assert_eq!(cluster.own_status(&sealed).unwrap()["audit_size"], before, "it gets the log");
    refuses_use(&cluster, &sealed, &key);

    // The sealed node does not vote, so one open node commits nothing.
    cluster.stop_process(&leader);
    let alone = cluster
        .cli_at(&other)
        .args(["--timeout", "2", "encrypt", "--key", &key, "--in", "/proc/version"])
        .output()
        .unwrap();
    assert!(matches!(alone.status.code(), Some(3 | 4)), "one open node committed: {alone:?}");
    cluster.continue_process(&leader);
    wait_for("two open nodes to serve again", LONG, || encrypt(&cluster, &other, &key).ok());
    cluster.unseal(&sealed);
    cluster.wait_same_audit(&sealed, &other);
    wait_for("one node to spare", LONG, || (cluster.status()?["spare_voters"] == 1).then_some(()));

    let entries = json(cluster.cli_at(&other).args([
        "--output",
        "json",
        "audit",
        "list",
        "--action",
        "SealNode",
        "--resource",
        &sealed,
    ]))
    .unwrap();
    let entries = entries["entries"].as_array().unwrap();
    assert_eq!(entries.len(), 1, "the order to seal is audited: {entries:?}");
    assert_eq!(
        (&entries[0]["principal"], &entries[0]["outcome"]),
        (&"dev".into(), &"success".into())
    );
}

#[test]
#[ignore = "long: a further attack"]
fn exactly_k_operator_shares_make_a_node_share_ready() {
    let foreign = Cluster::start(1);
    let mut cluster = Cluster::start(3);
    let key = create_key(&cluster, "n1");
    for id in ["n1", "n2", "n3"] {
        cluster.kill(id);
    }
    for id in ["n1", "n2", "n3"] {
        cluster.restart(id);
        assert_eq!(cluster.own_status(id).unwrap()["state"], "sealed");
    }
    assert_eq!(cluster.own_status("n1").unwrap()["detail"], "waiting for operator shares");

    entered(&cluster.enter_shares("n1", &[1]), "sealed", 1);
    entered(&cluster.enter_shares("n1", &[1, 1]), "sealed", 1);
    entered(&cluster.enter_shares("n1", &[2, 1]), "sealed", 2);

    // Foreign and malformed shares are refused with a specific error, and do not affect the
    // progress.
    refused(&cluster, "n1", &fs::read_to_string(foreign.share_file(3)).unwrap(), "another domain");
    let share = fs::read_to_string(cluster.share_file(3)).unwrap().trim().to_owned();
    let (body, checksum) = share.rsplit_once(':').unwrap();
    refused(&cluster, "n1", &format!("{}:{checksum}", flip_last(body)), "mistyped");
    refused(&cluster, "n1", &share[..share.len() - 3], "mistyped");
    refused(&cluster, "n1", "a word", "not an operator share");
    let of_another_split = altered(body, |share| share.threshold = 2);
    refused(&cluster, "n1", &of_another_split, "another set of operator shares");
    assert_eq!(cluster.own_status("n1").unwrap()["unseal_progress"], 2);

    // A share with a wrong secret is refused, and the right shares stay.
    let wrong = altered(body, |share| share.share[0] ^= 1);
    refused(&cluster, "n1", &wrong, "operator share 3 is wrong");
    let status = cluster.own_status("n1").unwrap();
    assert_eq!((&status["state"], &status["unseal_progress"]), (&"sealed".into(), &2.into()));
    refuses_use(&cluster, "n1", &key);

    entered(&cluster.enter_shares("n1", &[2]), "sealed", 2);
    entered(&cluster.enter_shares("n1", &[4]), "share-ready", 0);

    // n1 has one of the two required node shares. Both peers are sealed and release no share.
    let detail = wait_for("n1 to have asked the others", LONG, || {
        let status = cluster.own_status("n1")?;
        assert_eq!(status["state"], "share-ready");
        let detail = status["detail"].as_str()?.to_owned();
        (detail.contains("n2: ") && detail.contains("n3: ")).then_some(detail)
    });
    assert!(detail.contains("has 1 of 2 node shares"), "{detail}");
    refuses_use(&cluster, "n1", &key);

    entered_any(&cluster.enter_shares("n2", &[1, 2, 3]), &["share-ready", "open"]);
    cluster.wait_state("n1", "open");
    cluster.wait_state("n2", "open");
    encrypt(&cluster, "n1", &key).unwrap();

    // n3 opens only after its own share is unsealed.
    let status = cluster.own_status("n3").unwrap();
    assert_eq!(status["state"], "sealed");
    assert_eq!(status["detail"], "waiting for operator shares");
    refuses_use(&cluster, "n3", &key);
    cluster.unseal("n3");
    encrypt(&cluster, "n3", &key).unwrap();
}

#[test]
fn a_restarted_node_opens_only_after_its_own_share_is_unsealed() {
    let mut cluster = Cluster::start(3);
    let key = create_key(&cluster, "n1");
    let leader = cluster.leader();
    let [restarted, other] = others(&cluster, &leader);
    let released = released_to(&cluster, &leader, &restarted);
    cluster.kill(&restarted);
    encrypt(&cluster, &leader, &key).unwrap();
    cluster.restart(&restarted);

    // Both peers are open and would release their shares, but a sealed node does not ask.
    entered(&cluster.enter_shares(&restarted, &[1, 2]), "sealed", OPERATORS - 1);
    encrypt(&cluster, &other, &key).unwrap();
    let status = cluster.own_status(&restarted).unwrap();
    assert_eq!(status["state"], "sealed");
    assert_eq!(status["detail"], "waiting for operator shares");
    refuses_use(&cluster, &restarted, &key);
    assert_eq!(released_to(&cluster, &leader, &restarted), released, "a share was released to it");

    entered_any(&cluster.enter_shares(&restarted, &[5]), &["share-ready", "open"]);
    cluster.wait_state(&restarted, "open");
    encrypt(&cluster, &restarted, &key).unwrap();
    assert!(released_to(&cluster, &leader, &restarted) > released);
}

/// The number of audited share releases to the node `to`.
fn released_to(cluster: &Cluster, at: &str, to: &str) -> usize {
    let found = json(cluster.cli_at(at).args([
        "--output",
        "json",
        "audit",
        "list",
        "--action",
        "ReleaseShare",
        "--resource",
        to,
    ]))
    .unwrap();
    let to_it = |entry: &&Value| entry["resources"][1] == to && entry["outcome"] == "success";
    found["entries"].as_array().unwrap().iter().filter(to_it).count()
}

fn others(cluster: &Cluster, leader: &str) -> [String; 2] {
    let others: Vec<String> =
        cluster.nodes.iter().map(|node| node.id.clone()).filter(|id| id != leader).collect();
    others.try_into().unwrap()
}

fn create_key(cluster: &Cluster, at: &str) -> String {
    let key = json(cluster.cli_at(at).args(["--output", "json", "key", "create"])).unwrap();
    key["key_id"].as_str().unwrap().to_owned()
}

fn encrypt(cluster: &Cluster, at: &str, key: &str) -> Result<Value, String> {
    json(cluster.cli_at(at).args([
        "--output",
        "json",
        "--timeout",
        "10",
        "encrypt",
        "--key",
        key,
        "--in",
        "/proc/version",
    ]))
}

/// Asserts that a sealed node refuses to encrypt and names the next step.
fn refuses_use(cluster: &Cluster, at: &str, key: &str) {
    let output = cluster
        .cli_at(at)
        .args(["--timeout", "5", "encrypt", "--key", key, "--in", "/proc/version"])
        .output()
        .unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(3), "{at}: {error}");
    assert!(error.contains("sealed") && error.contains("`conclave status`"), "{error}");
    assert!(output.stdout.is_empty());
}

fn entered(output: &Output, state: &str, progress: usize) {
    let response = entered_any(output, &[state]);
    assert_eq!(
        (&response["progress"], &response["threshold"]),
        (&progress.into(), &OPERATORS.into())
    );
}

fn entered_any(output: &Output, states: &[&str]) -> Value {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let response: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(states.contains(&response["state"].as_str().unwrap()), "{response}");
    response
}

fn refused(cluster: &Cluster, at: &str, share: &str, why: &str) {
    let file = cluster.dir.path().join("given-share");
    fs::write(&file, share).unwrap();
    let output = cluster
        .cli_at(at)
        .args(["operator", "unseal", "--share-file"])
        .arg(&file)
        .output()
        .unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.contains(why), "{error}");
    assert!(!error.contains(share), "the error repeats the share");
}

fn flip_last(text: &str) -> String {
    let (start, last) = text.split_at(text.len() - 1);
    format!("{start}{}", if last == "A" { "B" } else { "A" })
}

/// Modifies a share and recomputes the checksum.
fn altered(body: &str, alter: impl FnOnce(&mut OperatorShare)) -> String {
    let (prefix, encoded) = body.split_once(':').unwrap();
    let decoded = URL_SAFE_NO_PAD.decode(encoded).unwrap();
    let mut share = OperatorShare::decode(decoded.as_slice()).unwrap();
    alter(&mut share);
    let body = format!("{prefix}:{}", URL_SAFE_NO_PAD.encode(share.encode_to_vec()));
    let checksum = hex::encode(&conclave_crypto::sha256(&[body.as_bytes()])[..4]);
    format!("{body}:{checksum}")
}
