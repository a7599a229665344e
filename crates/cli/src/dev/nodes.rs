//! Starts and stops the node processes of a development cluster.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use super::layout::Layout;
use crate::error::CliError;

/// The time between SIGTERM and SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The child processes, by node name.
pub(super) struct Nodes {
    running: BTreeMap<String, Child>,
}

impl Nodes {
    /// Starts every node. The calling thread must live as long as the process, because Linux kills
    /// the nodes when the spawning thread exits (`--die-with-parent`).
    pub(super) fn start(layout: &Layout) -> Result<Self, CliError> {
        let binary = std::env::current_exe().map_err(CliError::Runtime)?;
        let mut running = BTreeMap::new();
        for node in &layout.nodes {
            let log =
                OpenOptions::new().create(true).append(true).open(&node.log).map_err(|source| {
                    CliError::File { verb: "write", path: node.log.clone(), source }
                })?;
            let child = Command::new(&binary)
                .args(["server", "--die-with-parent", &std::process::id().to_string(), "--config"])
                .arg(&node.config)
                .envs(&node.env)
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(log)
                .kill_on_drop(true)
                // Only `dev` receives Ctrl-C, and then stops the nodes gracefully.
                .process_group(0)
                .spawn()
                .map_err(CliError::Runtime)?;
            running.insert(node.name.clone(), child);
        }
        Ok(Self { running })
    }

    /// Process ids, by node name.
    pub(super) fn pids(&self) -> BTreeMap<String, u32> {
        self.running.iter().filter_map(|(name, child)| Some((name.clone(), child.id()?))).collect()
    }

    /// Returns the name of a node that has exited, if any.
    pub(super) fn find_exited(&mut self) -> Option<String> {
        let has_exited = |child: &mut Child| !matches!(child.try_wait(), Ok(None));
        self.running.iter_mut().find_map(|(name, child)| has_exited(child).then(|| name.clone()))
    }

    /// Reaps exited nodes. Never returns.
    pub(super) async fn reap(&mut self) {
        loop {
            self.running.retain(|_, child| matches!(child.try_wait(), Ok(None)));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Stops every node with SIGTERM, or with SIGKILL after [`STOP_TIMEOUT`].
    pub(super) async fn stop(&mut self) {
        for child in self.running.values() {
            if let Some(pid) =
                child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw)
            {
                let _ = kill_process(pid, Signal::TERM);
            }
        }
        for child in self.running.values_mut() {
            if tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
                let _ = child.kill().await;
            }
        }
    }
}
