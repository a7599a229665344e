//! The time of a full pass over all replicated keys.

use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::domains::{Domains, create_replicated_key};
use crate::cluster::{ADMIN, Cluster};
use crate::system::{block_on, retry};

/// Concurrent calls that fill the domains. Large batches are cheaper for the nodes.
const CONNECTIONS: u32 = 4;
const FILLERS_PER_CONNECTION: u32 = 32;
/// End a run that is far beyond its limits.
const FILL_MAX: Duration = Duration::from_secs(180);
const PASS_WAIT_MAX: Duration = Duration::from_secs(150);
/// Longer than the time between two greetings, each of which can start a further pass.
const QUIET: Duration = Duration::from_secs(6);
const POLL: Duration = Duration::from_millis(250);

/// Creates at least `keys` keys with a replica.
pub(super) fn fill(domains: &Domains, keys: u32) -> Result<()> {
    let cluster = &domains.clusters[0];
    let (leader, fillers) = (cluster.leader()?, CONNECTIONS * FILLERS_PER_CONNECTION);
    let mut tasks = JoinSet::new();
    let last_error = Arc::new(Mutex::new(None::<anyhow::Error>));
    for connection in 0..CONNECTIONS {
        let client = cluster.client_of(ADMIN, [leader])?;
        for filler in (connection..fillers).step_by(CONNECTIONS as usize) {
            let (client, last_error) = (client.clone(), last_error.clone());
            tasks.spawn(async move {
                for _ in (filler..keys).step_by(fillers as usize) {
                    // The fill is no measurement, and its load can time out a dry run.
                    while let Err(error) = create_replicated_key(&client).await {
                        last_error.lock().await.replace(error);
                        tokio::time::sleep(POLL).await;
                    }
                }
            });
        }
    }
    let filled = block_on(async { tokio::time::timeout(FILL_MAX, tasks.join_all()).await });
    if let Some(error) = block_on(last_error.lock()).take() {
        println!("Some calls of the fill were repeated, the last after: {error:#}");
    }
    ensure!(filled.is_ok(), "{keys} keys are not replicated after {FILL_MAX:?}");
    domains.wait_until_idle()
}

/// The time from `link add` after a suspension until no change waits in either domain.
pub(super) fn measure(domains: &Domains, keys: u32) -> Result<Duration> {
    domains.suspend_link(0)?;
    retry(|| {
        ensure!(domains.link(1)?.state == "waiting", "the other side has not seen the suspension");
        Ok(())
    })?;
    let entries_before = audit_size(&domains.clusters[0])?;
    let began = Instant::now();
    domains.add_link(0)?;
    let mut idle_since = None;
    let took = loop {
        match domains.check_idle() {
            Ok(()) => {
                let since = *idle_since.get_or_insert_with(Instant::now);
                if since.elapsed() > QUIET {
                    break since - began;
                }
            }
            Err(error) if began.elapsed() > PASS_WAIT_MAX => {
                return Err(error.context(format!("the pass runs after {PASS_WAIT_MAX:?}")));
            }
            Err(_) => idle_since = None,
        }
        sleep(POLL);
    };
    // The end of each key's task has an audit entry.
    let entries = audit_size(&domains.clusters[0])? - entries_before;
    ensure!(entries >= u64::from(keys), "a pass over {keys} keys left {entries} audit entries");
    Ok(took)
}

fn audit_size(cluster: &Cluster) -> Result<u64> {
    let mut status = cluster.status(cluster.leader()?, true)?;
    Ok(status.nodes.pop().context("no status")?.audit_size)
}
