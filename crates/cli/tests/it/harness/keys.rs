//! Helpers to run `conclave key` and to count audit entries per key.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Cluster, json, run_with_input};

/// Runs `conclave key` with `args`.
///
/// The long timeout covers elections and the wrapping key of an import. A node generates the
/// wrapping key at low priority, which is slow in a debug build on a busy machine. A single attempt
/// gets a third of the timeout.
pub fn key(cluster: &Cluster, args: &[&str]) -> Result<Value, String> {
    json(cluster.cli().args(["--timeout", "300", "--output", "json", "key"]).args(args))
}

/// The number of successful audit entries for `action`, by key id.
pub fn audited(cluster: &Cluster, action: &str) -> BTreeMap<String, usize> {
    let mut list = cluster.cli_as("auditor");
    list.args(["--output", "json", "audit", "list", "--limit", "100000"]);
    list.args(["--action", action, "--outcome", "success"]);
    let found = json(&mut list).unwrap();
    let entries = found.as_array().or_else(|| found["entries"].as_array()).unwrap();
    let mut times = BTreeMap::new();
    for entry in entries {
        let arn = entry["resources"][0].as_str().unwrap();
        *times.entry(arn.rsplit('/').next().unwrap().to_owned()).or_default() += 1;
    }
    times
}

/// Creates a key, and encrypts `secret` with it.
pub fn key_and_ciphertext(cluster: &Cluster) -> (String, Vec<u8>) {
    let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    let key = created["key_id"].as_str().unwrap().to_owned();
    let encrypted = run_with_input(cluster.cli().args(["encrypt", "--key", &key]), b"secret");
    (key, encrypted.stdout)
}
