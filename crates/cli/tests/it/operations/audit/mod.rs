//! The audit log for auditors and SIEMs: exports, receipts, shipping and archiving.

mod archive;
mod cloudtrail;
mod exports;
mod history;
mod index;
pub mod shipping;

use std::process::Command;

use serde_json::Value;

use crate::harness::{Cluster, json};

/// `conclave audit` with JSON output, in the cluster's directory.
pub fn audit(cluster: &Cluster, principal: &str, args: &str) -> Command {
    let mut command = cluster.cli_as(principal);
    command.current_dir(cluster.dir.path()).args(["--output", "json", "audit"]);
    command.args(args.split(' '));
    command
}

/// Runs `conclave audit` as the auditor. The command must succeed.
#[track_caller]
pub fn auditor(cluster: &Cluster, args: &str) -> Value {
    json(&mut audit(cluster, "auditor", args)).unwrap()
}

/// Runs a command that must exit with `code` and name `reason`.
#[track_caller]
pub fn assert_fails(mut command: Command, code: i32, reason: &str) {
    let output = command.output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(code) && stderr.contains(reason), "{stderr}");
}

pub fn create_key(cluster: &Cluster) -> String {
    let key = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    key["key_id"].as_str().unwrap().to_owned()
}
