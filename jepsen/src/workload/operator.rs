//! The operator's commands that a fault interrupts.

use std::process::{Child, Command, Stdio};

use anyhow::{Result, ensure};
use fastrand::Rng;

use super::mix::Workload;
use crate::cluster::{Cluster, Node};
use crate::system::{output, retry};

/// A command that runs in the background.
pub(crate) struct Procedure {
    command: Command,
    first_attempt: Child,
    /// The number of voters afterwards, if the command changes the members.
    voters: Option<usize>,
}

impl Procedure {
    /// Starts the next command of the workload, if the workload has commands.
    pub(crate) fn begin(
        workload: Workload,
        cluster: &mut Cluster,
        rng: &mut Rng,
    ) -> Result<Option<Self>> {
        let last = cluster.nodes.len() - 1;
        let Node { name, peer, .. } = &cluster.nodes[last];
        let (mut command, voters) = match workload {
            Workload::Rekeying if rng.bool() => (cluster.command("operator rotate-root"), None),
            Workload::Rekeying => (cluster.command("operator rotate-domain-key"), None),
            Workload::Membership if cluster.members == last => {
                (cluster.approved_command(&format!("node add {name}={peer}")), Some(last + 1))
            }
            Workload::Membership => {
                cluster.members = last;
                (cluster.command(&format!("node remove {name}")), Some(last))
            }
            _ => return Ok(None),
        };
        let first_attempt = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        Ok(Some(Self { command, first_attempt, voters }))
    }

    /// Waits for the command in a healed cluster. A failed command must succeed when the operator repeats the command.
    pub(crate) fn finish(mut self, cluster: &mut Cluster) -> Result<()> {
        let mut succeeded = self.first_attempt.wait()?.success();
        retry(|| {
            let nodes = cluster.status(0, false)?.nodes;
            let voters = nodes.iter().filter(|node| node.role == "voter").count();
            if !succeeded && self.voters != Some(voters) {
                output(&mut self.command)?;
                succeeded = true;
            }
            ensure!(
                self.voters.is_none_or(|expected| expected == voters),
                "the domain has {voters} voters"
            );
            Ok(())
        })?;
        if let Some(voters) = self.voters {
            cluster.members = voters;
            cluster.nodes[voters..].iter_mut().try_for_each(Node::wipe)?;
        }
        cluster.wait_until_ready()
    }
}
