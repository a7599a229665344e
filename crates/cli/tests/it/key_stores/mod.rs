//! Keys that need an HSM or another KMS (P15), with real nodes and real tokens.

mod commands;
mod recovery;
mod remote;
mod stalls;
mod tokens;

use std::fs;

use crate::harness::observer::{doctor, problems};
use crate::harness::{Cluster, LONG, run_with_input, wait_for};

/// Restarts a node with `section` at the end of its configuration.
fn add_section(cluster: &mut Cluster, id: &str, section: &str) {
    cluster.terminate(id);
    let config = &cluster.node(id).config;
    fs::write(config, fs::read_to_string(config).unwrap() + "\n" + section).unwrap();
    cluster.restart(id);
    cluster.open_all(&[id]);
}

/// The output or the error of a command that only the node `id` gets.
fn pipe_at(cluster: &Cluster, id: &str, line: &str, input: &[u8]) -> Result<Vec<u8>, String> {
    let output = run_with_input(cluster.cli_at(id).args(line.split(' ')), input);
    match output.status.success() {
        true => Ok(output.stdout),
        false => Err(String::from_utf8(output.stderr).unwrap()),
    }
}

/// Waits until `doctor` has a problem with this code, and returns the whole report.
fn wait_for_problem(cluster: &Cluster, code: &str) -> String {
    wait_for(&format!("doctor to report {code}"), LONG, || {
        let (_, report) = doctor(cluster.cli(), &[]);
        problems(&report).iter().any(|it| it.starts_with(code)).then(|| report.to_string())
    })
}
