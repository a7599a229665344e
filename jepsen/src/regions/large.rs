//! A promotion must be fast with a large domain too.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use conclave_proto::v1::CreateKeyRequest;
use tokio::task::JoinSet;

use super::job::{AWAY, FAR, Job};
use super::load::list_keys;
use super::standby::{lose_home, promote, wait_until_applied};
use crate::cluster::topology::{HOME, Topology};
use crate::cluster::{ADMIN, Cluster};
use crate::measure::probe::encrypt_request;
use crate::system::block_on;

const PROMOTION_MAX: Duration = Duration::from_secs(60);
const ENTRIES_PER_KEY: u32 = 10;
/// Concurrent calls that fill the domain. Large batches are cheaper for the nodes.
const FILLERS: usize = 256;
/// A debug build shares the processor with the other scenarios.
const FILLERS_SHORT: usize = 4;
const FILLERS_PER_CONNECTION: usize = 32;

pub(super) fn run(job: &mut Job) -> Result<()> {
    let mut cluster = job.start(Topology::TWO_ONE.placement(), Duration::ZERO)?;
    let (leader, standby) = (cluster.leader()?, cluster.nodes_in(AWAY).start);
    fill(&cluster, leader, job.count, if job.is_short { FILLERS_SHORT } else { FILLERS })?;
    cluster.network.set_distance(FAR)?;
    let status = cluster.status(leader, true)?.nodes.pop().context("no status")?;
    wait_until_applied(&cluster, standby, status.applied_index)?;
    let entries = status.audit_size;
    ensure!(entries >= u64::from(job.count) * u64::from(ENTRIES_PER_KEY), "only {entries} entries");
    job.note(&format!("the standby has {entries} audit entries"));

    lose_home(&mut cluster)?;
    let home = cluster.nodes_in(HOME);
    let took = promote(&mut cluster, standby, home)?.took;
    // The key of the probes does not count.
    let keys = list_keys(&cluster, standby)?.len().saturating_sub(1);
    job.columns = "keys | audit entries | from the command to the first Encrypt, ms".to_owned();
    job.rows.push((
        format!("{keys} | {entries} | {}", took.as_millis()),
        keys == job.count as usize && job.accepts(took, PROMOTION_MAX),
    ));
    Ok(())
}

/// Creates `keys` keys, and encrypts after each key until the key has [`ENTRIES_PER_KEY`] audit entries.
fn fill(cluster: &Cluster, leader: usize, keys: u32, fillers: usize) -> Result<()> {
    let mut tasks = JoinSet::new();
    for first in (0..fillers).step_by(FILLERS_PER_CONNECTION) {
        let client = cluster.client_of(ADMIN, [leader])?;
        for filler in first..fillers.min(first + FILLERS_PER_CONNECTION) {
            let client = client.clone();
            tasks.spawn(async move {
                for _ in (filler..keys as usize).step_by(fillers) {
                    client.create_key(CreateKeyRequest::default()).await?;
                    for _ in 1..ENTRIES_PER_KEY {
                        client.encrypt(encrypt_request()).await?;
                    }
                }
                anyhow::Ok(())
            });
        }
    }
    block_on(tasks.join_all()).into_iter().collect()
}
