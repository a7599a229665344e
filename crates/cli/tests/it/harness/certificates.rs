//! Runs commands among the files of a cluster, and enables its issuing CA.

use std::process::Command;

use serde_json::Value;

use super::{Cluster, json};

/// The command `line` with JSON output, in the folder of the cluster, for the client with all roles.
pub fn command(cluster: &Cluster, line: &str) -> Command {
    let mut command = cluster.command(line, &[]);
    command.current_dir(cluster.dir.path());
    command
}

/// Like [`command`], but with the files `STEM.pem` and `STEM.key`.
pub fn command_as(cluster: &Cluster, stem: &str, line: &str) -> Command {
    let mut command = command(cluster, line);
    command.env("CONCLAVE_CLIENT_CERT", format!("{stem}.pem"));
    command.env("CONCLAVE_CLIENT_KEY", format!("{stem}.key"));
    command
}

#[track_caller]
pub fn succeed(cluster: &Cluster, line: &str) -> Value {
    json(&mut command(cluster, line)).unwrap()
}

#[track_caller]
pub fn assert_fails(mut command: Command, code: i32, cause: &str) {
    let output = command.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains(cause) && output.status.code() == Some(code), "{output:?}");
}

/// Writes `issuing-ca.pem`.
pub fn sign_ca(cluster: &Cluster) {
    succeed(cluster, "certificate ca request");
    succeed(cluster, "pki sign-ca --dir pki --request issuing-ca.csr");
}

pub fn enable_ca(cluster: &Cluster, lifetime: &str) {
    sign_ca(cluster);
    let line = format!("certificate ca enable --in issuing-ca.pem --client-lifetime {lifetime}");
    json(cluster.command(&line, &[1, 2, 3]).current_dir(cluster.dir.path())).unwrap();
}
