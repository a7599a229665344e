//! Starts, configures and polls the three nodes of a row.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use serde_json::Value;

use crate::harness::{Cluster, json, run};

pub const ALL: [&str; 3] = ["n1", "n2", "n3"];
/// Most conditions start a process, and many rows share the machine.
pub const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Above the slowest report, which is that of a silent syslog receiver after 90 s.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Slower heartbeats save processor time. The hourly check of the share has to fit into a cell.
const COMMON_SECTIONS: &str = "\
    [raft]\nheartbeat_ms = 400\nelection_ms_min = 2000\nelection_ms_max = 3000\n\
    [restart_readiness]\ncheck_share_every = '10s'\n";

/// Starts the nodes with further `sections` in their configuration. Each has a single worker
/// thread, so one blocking call stops it.
pub fn start(sections: &str) -> Cluster {
    start_with(sections, &[], &[])
}

pub fn start_with(sections: &str, flags: &[&str], variables: &[(String, String)]) -> Cluster {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, format!("{COMMON_SECTIONS}{sections}\n")).unwrap();
    let flags = [flags, &["--node-config", file.path().to_str().unwrap()]].concat();
    Cluster::start_in_env(ALL.len(), &flags, variables)
}

/// Stops all nodes, calls `change` for each, and opens them again.
pub fn reconfigure(cluster: &mut Cluster, mut change: impl FnMut(&mut Cluster, &str)) {
    kill_all(cluster);
    for id in ALL {
        change(cluster, id);
        cluster.launch(id, &[]);
    }
    cluster.open_all(&ALL);
}

pub fn kill_all(cluster: &mut Cluster) {
    for id in ALL {
        cluster.kill(id);
    }
}

/// Moves files from beside a node's configuration to `to/ID`, and leaves symbolic links.
pub fn move_files(cluster: &Cluster, id: &str, names: &[&str], to: &Path) {
    let dir = to.join(id);
    fs::create_dir_all(&dir).unwrap();
    for name in names {
        let path = cluster.node(id).config.with_file_name(name);
        run(Command::new("mv").arg(&path).arg(&dir));
        symlink(dir.join(name), path).unwrap();
    }
}

/// Runs the command `line`, and returns its JSON output or its error.
pub fn call(cluster: &Cluster, line: &str) -> Result<Value, String> {
    json(&mut cluster.command(line, &[]))
}

/// Polls until `condition` succeeds. A timeout panics with its last error.
#[track_caller]
pub fn eventually<T>(what: &str, mut condition: impl FnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match condition() {
            Ok(value) => return value,
            Err(last) => assert!(began.elapsed() < WAIT_MAX, "waited in vain for {what}: {last}"),
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Fails with the `evidence`, unless a condition `holds`.
pub fn require(holds: bool, evidence: impl ToString) -> Result<(), String> {
    if holds { Ok(()) } else { Err(evidence.to_string()) }
}
