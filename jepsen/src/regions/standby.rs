//! The operator's steps with two sites: the promotion of a standby, and the failback.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;

use super::job::{AWAY, wait_for_leader_at_home};
use crate::cluster::topology::HOME;
use crate::cluster::{ADMIN, AS_ADMIN, Cluster, SHARES};
use crate::fault::region;
use crate::measure::probe::encrypt_request;
use crate::system::{block_on, output, retry};

/// The refusals of `standby promote` that the scenarios expect.
pub(super) const OLDER: &str = "has a newer log";
const NOT_FENCED: &str = "has not been fenced";

/// A finished promotion.
pub(super) struct Promotion {
    /// From the accepted command to the first Encrypt.
    pub(super) took: Duration,
    /// What the command told the operator.
    pub(super) verdict: String,
}

/// Takes the home region away. Returns a time at which the loss was complete for the other region.
pub(super) fn lose_home(cluster: &mut Cluster) -> Result<Instant> {
    // The kernel would still send the buffers of a killed process, so the cut comes first.
    cluster.network.cut_off(HOME)?;
    let lost = Instant::now();
    cluster.network.wait_for_effect()?;
    region::kill(cluster, HOME)?;
    Ok(lost)
}

/// Stops `standby`, promotes and opens the node, and encrypts. The operator declares the nodes `switched_off` to be off.
pub(super) fn promote(
    cluster: &mut Cluster,
    standby: usize,
    switched_off: impl IntoIterator<Item = usize>,
) -> Result<Promotion> {
    promote_with(cluster, standby, switched_off, "")
}

/// [`promote`] with further `options` for the command.
pub(super) fn promote_with(
    cluster: &mut Cluster,
    standby: usize,
    switched_off: impl IntoIterator<Item = usize>,
    options: &str,
) -> Result<Promotion> {
    cluster.nodes[standby].stop(Signal::TERM)?;
    let mut command = cluster.nodes[standby]
        .command(&format!("--output json standby promote {options} {SHARES}"));
    command.current_dir(cluster.dir());
    let names: Vec<_> = switched_off.into_iter().map(|it| &cluster.nodes[it].name[..]).collect();
    if !names.is_empty() {
        command.args(["--switched-off", &names.join(",")]);
    }
    // Another standby needs half a minute to fence itself. Every other refusal is final.
    let (began, report) = retry(|| {
        let began = Instant::now();
        match output(&mut command) {
            Err(error) if error.to_string().contains(NOT_FENCED) => Err(error),
            report => Ok((began, report)),
        }
    })?;
    let report: Value = serde_json::from_str(&report?)?;
    let verdict = report["verdict"].as_str().context("no verdict")?.to_owned();
    // In every scenario, the other site is silent.
    ensure!(report["may_lose_writes"] == true, "the command promises to lose no write");

    finish_recovery(cluster, standby)?;
    let client = {
        let _in_region = cluster.network.enter(AWAY);
        cluster.client_of(ADMIN, [standby])?
    };
    block_on(client.encrypt(encrypt_request())).context("the first Encrypt")?;
    Ok(Promotion { took: began.elapsed(), verdict })
}

/// Starts and opens a node after a promotion or a restore.
pub(super) fn finish_recovery(cluster: &mut Cluster, recovered: usize) -> Result<()> {
    let node = &mut cluster.nodes[recovered];
    node.start()?;
    retry(|| node.get("/healthz"))?;
    let finish =
        format!("--timeout 60 recover finish --endpoints {} {SHARES}", node.advertised_api);
    output(&mut cluster.command_in(AWAY, &finish)).map(drop)
}

/// Starts a standby whose promotion was refused. Two of four nodes cannot open by themselves, so the operator helps.
pub(super) fn reopen(cluster: &mut Cluster, standby: usize) -> Result<()> {
    let node = &mut cluster.nodes[standby];
    node.start()?;
    retry(|| node.get("/healthz"))?;
    let recover = format!("operator recover --endpoints {} {SHARES}", node.api);
    retry(|| output(&mut cluster.command_in(AWAY, &recover))).map(drop)
}

/// What `standby lost-changes` finds on the disk of the stopped node `old`, as JSON.
pub(super) fn list_lost_changes(cluster: &Cluster, old: usize, promoted: usize) -> Result<String> {
    let api = cluster.nodes[promoted].api;
    let words = format!("--output json standby lost-changes --endpoints {api} {AS_ADMIN}");
    output(cluster.approved_command(&words).arg("--data-dir").arg(&cluster.nodes[old].data))
}

/// Empties all nodes except `promoted`, adds the nodes with one command, and waits until the leader is at home.
pub(super) fn fail_back(cluster: &mut Cluster, promoted: usize) -> Result<()> {
    let mut add = format!(
        "--timeout 300 node add --endpoints {} {SHARES}",
        cluster.nodes[promoted].advertised_api
    );
    for (_, node) in cluster.nodes.iter_mut().enumerate().filter(|(it, _)| *it != promoted) {
        // A standby that has met the promoted node may have ended.
        node.may_exit = true;
        node.wipe()?;
        node.may_exit = false;
        add += &format!(" {}={}", node.name, node.advertised_peer);
    }
    cluster.network.heal()?;
    output(&mut cluster.command_in(AWAY, &add))?;
    cluster.wait_until_ready()?;
    wait_for_leader_at_home(cluster)?;
    retry(|| {
        let placement = cluster.status(promoted, false)?.placement.context("no placement")?;
        ensure!(
            placement.goal_met,
            "the goal is not met after the failback: {}",
            placement.summary
        );
        Ok(())
    })
}

/// Waits until `node` has applied the log entry `index`.
pub(super) fn wait_until_applied(cluster: &Cluster, node: usize, index: u64) -> Result<()> {
    retry(|| {
        let applied = cluster.status(node, true)?.nodes.pop().context("no status")?.applied_index;
        ensure!(applied >= index, "{} has applied {applied} of {index}", cluster.nodes[node].name);
        Ok(())
    })
}
