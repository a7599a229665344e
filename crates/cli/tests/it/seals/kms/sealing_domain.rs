//! Keys and credentials in a cluster that seals the nodes of another cluster.

use std::fs;
use std::path::Path;

use serde_json::json;

use super::{KmsKey, write_private};
use crate::harness::{Cluster, conclave, json, run};

/// Creates the principal `name` with a certificate, and a key that only this principal may use.
pub(super) fn new_key(sealing: &Cluster, name: &str) -> KmsKey {
    run(&mut sealing.command(&format!("principal create {name} --role key-user"), &[]));
    let created = json(&mut sealing.command("key create", &[])).unwrap();
    let arn = created["arn"].as_str().unwrap().to_owned();
    let account = arn.split(':').nth(4).unwrap();
    let allow = |user: &str, actions: &[&str]| {
        let principal = json!({ "AWS": format!("arn:aws:iam::{account}:user/{user}") });
        json!({ "Effect": "Allow", "Principal": principal, "Action": actions, "Resource": "*" })
    };
    let statements = [
        allow(name, &["kms:Encrypt", "kms:Decrypt"]),
        allow("dev", &["kms:Encrypt", "kms:PutKeyPolicy", "kms:DisableKey", "kms:EnableKey"]),
    ];
    let policy = sealing.dir.path().join("policy.json");
    fs::write(&policy, json!({ "Version": "2012-10-17", "Statement": statements }).to_string())
        .unwrap();
    run(sealing.command(&format!("key policy put {arn} --in"), &[]).arg(policy));
    let dir = sealing.memory_dir.path();
    issue_certificate(sealing, name, dir);
    KmsKey { arn, access: access_as(sealing, name, dir) }
}

/// Writes a new client certificate and its key into `dir`, in the place of earlier files.
pub(super) fn issue_certificate(sealing: &Cluster, name: &str, dir: &Path) {
    for suffix in ["pem", "key"] {
        let _ = fs::remove_file(dir.join(format!("{name}.{suffix}")));
    }
    let mut issue = conclave();
    issue.args(["pki", "issue", "client", name, "--days", "1", "--dir"]).arg(sealing.pki());
    run(issue.arg("--out").arg(dir));
}

/// The settings for the certificate of `name` in `dir`.
pub(super) fn access_as(sealing: &Cluster, name: &str, dir: &Path) -> String {
    // The blank hides the line from `Cluster::empty_in`, which removes the node's own domain id.
    format!(
        "provider = \"conclave\"\nendpoints = [{:?}]\n domain = {:?}\nca = {:?}\ncert = {:?}\nkey = {:?}",
        sealing.env()["CONCLAVE_ENDPOINTS"],
        sealing.env()["CONCLAVE_DOMAIN"],
        sealing.pki().join("ca.pem"),
        dir.join(format!("{name}.pem")),
        dir.join(format!("{name}.key")),
    )
}

/// Like [`new_key`], through the AWS API of a cluster with `--sigv4`, and with an access key.
pub(super) fn new_aws_key(sealing: &Cluster, name: &str) -> KmsKey {
    let KmsKey { arn, .. } = new_key(sealing, name);
    let file = |suffix: &str| sealing.memory_dir.path().join(format!("{name}.{suffix}"));
    let mut create = sealing.cli();
    create.env("CONCLAVE_CLIENT_CERT", file("pem")).env("CONCLAVE_CLIENT_KEY", file("key"));
    write_private(&file("credentials"), run(create.args(["access-key", "create"])));
    let access = format!(
        "provider = \"aws\"\nendpoint = {:?}\nca = {:?}\ncredentials = {{ source = \"file\", path = {:?} }}",
        sealing.env()["CONCLAVE_SIGV4_ENDPOINTS"],
        sealing.pki().join("ca.pem"),
        file("credentials"),
    );
    KmsKey { arn, access }
}
