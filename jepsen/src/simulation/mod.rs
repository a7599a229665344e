//! A deterministic simulation: the real store, KMS, seal and proposer over openraft, with a simulated network, clock and disk.
//!
//! One seed decides everything, including the order of the tasks. `jepsen/README.md` lists the parts that are left out.

mod client;
mod cluster;
mod disk;
mod executor;
mod keys;
mod machine;
mod network;
mod process;
mod runtime;
mod shares;

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use conclave_proto::audit;
use conclave_store::MemoryStore;
use futures::future::try_join_all;

use self::client::{Clients, OPERATOR, caller};
use self::cluster::Cluster;
use self::executor::{Shared, now, rng, sleep_ms, spawn, spawn_on, timeout};
use self::shares::rotate_root;
use crate::history::{AuditEntry, Outcome, call_number};
use crate::judge::{Verdict, judge};
use crate::model::Op;
use crate::workload::Workload;

const CLIENTS: usize = 5;
/// Faults in each run.
const ROUNDS: u64 = 8;
/// The virtual time in which a healed cluster must converge.
const RECOVERY_MAX: Duration = Duration::from_secs(30);

/// The result of a valid run.
#[derive(Debug, PartialEq)]
struct Summary {
    responses: usize,
    /// Virtual time.
    elapsed: Duration,
    audit_head: [u8; 32],
}

/// Runs one simulation for each seed. With a single seed, prints the faults too.
///
/// # Errors
/// At the first seed that is not valid.
pub(crate) fn run(seeds: Range<u64>) -> Result<()> {
    let count = seeds.end - seeds.start;
    let (mut responses, mut elapsed) = (0, Duration::ZERO);
    for seed in seeds {
        let summary = simulate(seed, count == 1)
            .with_context(|| format!("Invalid; repeat with: jepsen simulate --seed {seed}"))?;
        responses += summary.responses;
        elapsed += summary.elapsed;
    }
    let (faults, minutes) = (count * ROUNDS, elapsed.as_secs() / 60);
    println!(
        "{count} seeds are valid: {responses} answers, {faults} faults, {minutes} simulated minutes"
    );
    Ok(())
}

fn simulate(seed: u64, is_verbose: bool) -> Result<Summary> {
    std::panic::catch_unwind(|| executor::run(seed, scenario(is_verbose)))
        .unwrap_or_else(|_| Err(anyhow!("an assertion failed after {:?}", now())))
}

async fn scenario(is_verbose: bool) -> Result<Summary> {
    let cluster = Cluster::start(rng().u64(3..=7)).await?;
    let clients = Clients::create(cluster.world.clone(), &cluster.hosts)
        .await
        .context("the new cluster does not serve")?;
    let is_running = Shared::new(true);
    let start_client = |client| {
        let (clients, hosts, is_running) =
            (clients.clone(), cluster.hosts.clone(), is_running.clone());
        spawn(async move {
            while is_running.with(|it| *it) {
                clients.call(client, &hosts, Workload::Rekeying.draw(&mut rng())).await;
                // All clients wake at multiples of the period, so that their calls conflict.
                sleep_ms(400 - now().as_millis() as u64 % 400 + rng().u64(..30)).await;
            }
        })
    };
    let running: Vec<_> = (0..CLIENTS).map(start_client).collect();
    for _ in 0..ROUNDS {
        round(&cluster, is_verbose).await?;
    }

    cluster.heal().await?;
    is_running.with(|it| *it = false);
    try_join_all(running).await?;
    for &host in &cluster.hosts {
        for op in [Op::Read { key: 0 }, Op::Read { key: 1 }, Op::List, Op::Encrypt] {
            clients.call(CLIENTS, &[host], op).await.context(format!("n{host} does not serve"))?;
        }
    }
    let store = timeout(RECOVERY_MAX, converge(&cluster)).await.with_context(|| {
        format!("the nodes do not converge; they keep {:?} shares", cluster.share_counts())
    })?;
    let history = clients.history.with(std::mem::take);
    let verdict = judge(&history, &read_audit_log(&cluster, &store)?);
    ensure!(verdict == Verdict::Valid, "{verdict:?}");
    let responses = history.iter().filter(|it| matches!(it.outcome, Outcome::Ok(..))).count();
    Ok(Summary { responses, elapsed: now(), audit_head: store.state().head().hash })
}

/// Injects one fault, sometimes during a rotation of the root key. A third of the faults last into the next round.
async fn round(cluster: &Cluster, is_verbose: bool) -> Result<()> {
    let mut rng = rng();
    if let Some(dealer) = rng.choice(cluster.processes()).filter(|_| rng.u8(..3) == 0) {
        spawn_on(dealer.peer.host, rotate_root(dealer, caller(OPERATOR, "rotate")));
    }
    sleep_ms(rng.u64(..60)).await;
    let (began, fault) = (now(), cluster.inject());
    let (lasts_ms, heals) = (rng.u64(..4_000), rng.u8(..3) > 0);
    if is_verbose {
        println!("{began:7.3?}: {fault} for {lasts_ms} ms; then healed: {heals}");
    }
    sleep_ms(lasts_ms).await;
    if heals {
        cluster.heal().await?;
        sleep_ms(rng.u64(..3_000)).await;
    }
    Ok(())
}

/// Deals a last root key, and waits until all nodes have the same state and only the newest share.
async fn converge(cluster: &Cluster) -> MemoryStore {
    let processes = cluster.processes();
    loop {
        let is_dealt =
            rotate_root(processes[0].clone(), caller(OPERATOR, "rotate")).await.is_some();
        sleep_ms(500).await;
        let digest = |it: &mut MemoryStore| (it.state_mut().state_digest(), it.state().head().hash);
        let mut digests: Vec<_> =
            processes.iter().map(|it| it.machine.store.with(digest)).collect();
        digests.dedup();
        if is_dealt && digests.len() == 1 && cluster.share_counts().iter().all(|it| *it == 1) {
            return processes[0].machine.store.with(|it| it.clone());
        }
    }
}

fn read_audit_log(cluster: &Cluster, store: &MemoryStore) -> Result<Vec<AuditEntry>> {
    let mut entries = Vec::new();
    for chain_entry in &store.chain_entries()[cluster.world.initial_store.chain_entries().len()..] {
        let entry = cluster
            .keyring
            .decrypt_entry(chain_entry.entry.as_ref().context("an empty chain entry")?)?
            .entry;
        if let Some(call) = call_number(&entry.request_id) {
            let succeeded = entry.outcome() == audit::Outcome::Success;
            entries.push(AuditEntry {
                revision: (chain_entry.log_index, chain_entry.position),
                call,
                succeeded,
            });
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_repeats_its_run_to_the_microsecond() {
        for seed in 1..=3 {
            assert_eq!(simulate(seed, false).unwrap(), simulate(seed, false).unwrap());
        }
    }
}
