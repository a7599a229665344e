//! What a link adds to Encrypt. The clusters take turns, so that all meet the same noise of the machine.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use conclave_client::Client;

use super::domains::{Domains, setup};
use crate::cluster::{ADMIN, Cluster};
use crate::measure::probe::{Probes, Sample, percentile_ms, start_with_key};
use crate::system::block_on;

const TURN: Duration = Duration::from_secs(1);

/// The results of one cluster.
pub(super) struct Comparison {
    pub(super) name: &'static str,
    pub(super) is_linked: bool,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    /// Over the rounds: the median latency, divided by the median latency of a cluster without a link.
    pub(super) ratio_quartiles: [f64; 3],
}

/// The cluster without a link has two turns in each round. The ratio between these turns is the noise.
pub(super) fn compare(
    domains: &Domains,
    conclave: &Path,
    logs: &Path,
    rounds: usize,
    clients: usize,
) -> Result<Vec<Comparison>> {
    let unlinked = start_with_key(setup(conclave, &logs.join("unlinked")))?;
    let reference = connect(&unlinked, clients)?;
    let sides = [
        ("without a link", reference.clone()),
        ("at the primary", connect(&domains.clusters[0], clients)?),
        ("without a link, again (the noise)", reference),
        ("at the replica", connect(&domains.clusters[1], clients)?),
    ];
    let mut samples: [Vec<Sample>; 4] = Default::default();
    let mut ratios: [Vec<f64>; 4] = Default::default();
    for round in 0..rounds {
        let mut medians = [0.0; 4];
        for side in (round..round + sides.len()).map(|turn| turn % sides.len()) {
            let probes = Probes::start(sides[side].1.clone());
            sleep(TURN);
            let turn = probes.finish()?;
            medians[side] = percentile_ms(&turn, 50);
            samples[side].extend(turn);
        }
        for (ratios, median) in ratios.iter_mut().zip(medians) {
            ratios.push(median / medians[0]);
        }
    }
    domains.check_idle()?;
    let mut comparisons = Vec::new();
    for (side, mut ratios) in ratios.into_iter().enumerate() {
        ratios.sort_by(f64::total_cmp);
        comparisons.push(Comparison {
            name: sides[side].0,
            is_linked: side % 2 == 1,
            p50_ms: percentile_ms(&samples[side], 50),
            p99_ms: percentile_ms(&samples[side], 99),
            ratio_quartiles: [1, 2, 3].map(|quarter| ratios[rounds * quarter / 4]),
        });
    }
    Ok(comparisons)
}

/// Half of the clients have an open connection to the leader, and half to a follower.
fn connect(cluster: &Cluster, count: usize) -> Result<Vec<Client>> {
    let leader = cluster.leader()?;
    let mut clients = Vec::new();
    for number in 0..count {
        let client = cluster.client_of(ADMIN, [(leader + number % 2) % cluster.nodes.len()])?;
        ensure!(block_on(Sample::take(client.clone())).is_ok, "a first Encrypt failed");
        clients.push(client);
    }
    Ok(clients)
}
