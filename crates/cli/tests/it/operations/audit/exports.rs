//! Incremental exports, `--follow` and receipts.

use std::fs;
use std::process::{Child, Stdio};

use super::{assert_fails, audit, auditor};
use crate::harness::{Cluster, LONG, run, wait_for};

/// A running `audit export --follow`, killed at the end.
struct Follower(Child);

impl Follower {
    fn start(cluster: &Cluster) -> Self {
        let mut command = audit(cluster, "auditor", "export --follow --out follow.jsonl");
        Self(command.stderr(Stdio::piped()).spawn().unwrap())
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn operation(cluster: &Cluster, request_id: &str) {
    run(cluster.cli().args(["--request-id", request_id, "key", "create"]));
}

fn read(cluster: &Cluster, file: &str) -> String {
    fs::read_to_string(cluster.dir.path().join(file)).unwrap_or_default()
}

fn write(cluster: &Cluster, file: &str, text: &str) {
    fs::write(cluster.dir.path().join(file), text).unwrap();
}

#[test]
fn incremental_exports_form_one_history_and_a_receipt_proves_one_operation() {
    let mut cluster = Cluster::start(1);
    let first = auditor(&cluster, "export --out 1.jsonl");
    operation(&cluster, "the-operation");
    operation(&cluster, "another-operation");
    let second = auditor(&cluster, "export --after 1.jsonl --out 2.jsonl");
    let third = auditor(&cluster, "export --after 2.jsonl --out 3.jsonl");
    assert_eq!((&second["first"], &third["first"]), (&first["size"], &second["size"]));
    assert_fails(audit(&cluster, "auditor", "export --after 3.jsonl --out 1.jsonl"), 2, "exists");
    auditor(&cluster, "receipt --request-id the-operation --out live");
    let newest = auditor(&cluster, "list --action ExportAudit --limit 1").to_string();
    assert!(newest.contains("\"receipt\""), "a whole export has followed the proof: {newest}");
    assert_fails(audit(&cluster, "key-user", "receipt --index 0 --out no"), 1, "AccessDenied");

    assert_fails(audit(&cluster, "auditor", "receipt --index 0 --out 1.jsonl"), 2, "exists");
    write(&cluster, "empty", "");
    assert_fails(audit(&cluster, "auditor", "verify --in 1.jsonl empty"), 5, "is empty");

    cluster.kill("n1");
    assert_eq!(auditor(&cluster, "verify --in 1.jsonl 2.jsonl 3.jsonl")["expect"], third["expect"]);
    let expect = first["expect"].as_str().unwrap();
    auditor(&cluster, &format!("verify --in 2.jsonl --expect {expect}"));
    for files in ["1.jsonl 3.jsonl", "2.jsonl 3.jsonl"] {
        assert_fails(audit(&cluster, "auditor", &format!("verify --in {files}")), 5, "are missing");
    }

    auditor(&cluster, "receipt --request-id the-operation --in 2.jsonl 3.jsonl --out offline");
    let unknown = audit(&cluster, "auditor", "receipt --request-id nope --in 2.jsonl --out no");
    assert_fails(unknown, 1, "request id nope; give an export that contains it");
    for file in ["live", "offline"] {
        let shown = auditor(&cluster, &format!("verify-receipt --in {file}"));
        assert_eq!((&shown["action"], &shown["index"]), (&"CreateKey".into(), &first["size"]));
        let receipt = read(&cluster, file);
        assert!(!receipt.contains("another-operation"));
        write(&cluster, "forged", &receipt.replace("CreateKey", "DeleteKey"));
        assert_fails(audit(&cluster, "auditor", "verify-receipt --in forged"), 5, "altered");
    }
}

#[test]
fn a_follower_survives_crashes_and_ends_with_its_permission() {
    let mut cluster = Cluster::start(3);
    let wait_until_followed = |cluster: &Cluster, request_id: &str| {
        operation(cluster, request_id);
        wait_for("a checkpoint after the operation", LONG, || {
            read(cluster, "follow.jsonl").split_once(request_id)?.1.find(r#"{"checkpoint":"#)
        });
    };
    let follower = Follower::start(&cluster);
    wait_until_followed(&cluster, "first-operation");
    let calls = auditor(&cluster, "list --action ExportAudit");
    cluster.kill(calls["entries"].as_array().unwrap().last().unwrap()["node"].as_str().unwrap());
    wait_until_followed(&cluster, "after-the-crash-of-the-node");

    // The command dies in the middle of a line.
    drop(follower);
    let text = read(&cluster, "follow.jsonl");
    write(&cluster, "follow.jsonl", &text[..text.rfind(r#""salt""#).unwrap()]);
    let mut follower = Follower::start(&cluster);
    wait_until_followed(&cluster, "after-the-crash-of-the-command");

    let revoke = ["--request-id", "the-revocation", "principal", "set-roles", "auditor", "--none"];
    run(cluster.cli().args(revoke));
    operation(&cluster, "after-the-revocation");
    let status = wait_for("the end of the command", LONG, || follower.0.try_wait().unwrap());
    let error = std::io::read_to_string(follower.0.stderr.take().unwrap()).unwrap();
    assert!(status.code() == Some(1) && error.contains("AccessDenied"), "{error}");
    assert!(!read(&cluster, "follow.jsonl").contains("the-revocation"));
    assert_eq!(auditor(&cluster, "verify --in follow.jsonl")["first"], 0);
}
