//! Distant nodes must refuse nothing, answer within three round trips plus 100 ms, and elect within three round trips plus 2 s.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::process::Signal;
use tokio::task::JoinSet;

use super::probe::{Probes, Sample, Table, percentile};
use crate::cluster::network::{Impairment, links};
use crate::cluster::{ADMIN, Cluster, Node, pinned};
use crate::system::{block_on, retry};

/// Longer than the leader's lease, so only heartbeats keep the leader in office.
const IDLE: Duration = Duration::from_millis(1_500);
const LOAD: Duration = Duration::from_secs(5);

pub(super) fn measure(
    clusters: impl Iterator<Item = Result<Cluster>>,
    round_trips_ms: &[u64],
) -> Result<()> {
    let mut table = Table::new(
        "nodes | round trip, ms | far nodes | refused | idle, slowest, ms | 16 clients, p99, ms | election after a pause, ms | election after a kill, ms",
    );
    for cluster in clusters {
        let mut cluster = cluster?;
        for round_trip_ms in round_trips_ms {
            for only_leader in [false, true] {
                measure_one(&mut cluster, *round_trip_ms, only_leader, &mut table)?;
            }
        }
    }
    table.finish()
}

fn measure_one(
    cluster: &mut Cluster,
    round_trip_ms: u64,
    only_leader: bool,
    table: &mut Table,
) -> Result<()> {
    let nodes = cluster.nodes.len();
    let delay = |cluster: &mut Cluster| {
        let leader = cluster.leader()?;
        let far = links(nodes, |from, to| !only_leader || from == leader || to == leader);
        let one_way = Duration::from_millis(round_trip_ms) / 2;
        cluster
            .network
            .impair(&far, Impairment::Delay { one_way, jitter: Duration::ZERO, seed: 0 })?;
        cluster.network.wait_for_effect().map(|_| leader)
    };
    let leader = delay(cluster)?;
    let client = cluster.client(ADMIN)?;
    let clients = |count| (0..count).map(|number| pinned(&client, number % nodes));
    let mut idle = Vec::new();
    for _ in 0..3 {
        sleep(IDLE);
        idle.extend(block_on(clients(nodes).map(Sample::take).collect::<JoinSet<_>>().join_all()));
    }
    let probes = Probes::start(clients(16));
    sleep(LOAD);
    let loaded = probes.stop();
    let kept_leader = cluster.leader()? == leader;
    let after_pause = election_ms(cluster, Node::pause)?;
    delay(cluster)?;
    sleep(IDLE);
    let after_kill = election_ms(cluster, |node| node.stop(Signal::KILL).map(drop))?;

    let refused = idle.iter().chain(&loaded).filter(|sample| !sample.is_ok).count();
    let idle = percentile(idle.iter().map(Sample::ms), 100);
    let loaded = percentile(loaded.iter().map(Sample::ms), 99);
    let trips_ms = 3 * u128::from(round_trip_ms);
    let far = if only_leader { "leader" } else { "all" };
    table.row(
        &format!("{nodes} | {round_trip_ms} | {far} | {refused} | {idle} | {loaded} | {after_pause} | {after_kill}"),
        kept_leader && refused == 0 && idle.max(loaded) <= trips_ms + 100 && after_pause.max(after_kill) <= trips_ms + 2_000,
    );
    Ok(())
}

/// The time from a fault of the leader until another node leads with a quorum. Heals the cluster afterwards.
fn election_ms(cluster: &mut Cluster, fault: impl FnOnce(&mut Node) -> Result<()>) -> Result<u128> {
    let old = cluster.leader()?;
    let began = Instant::now();
    fault(&mut cluster.nodes[old])?;
    retry(|| {
        let mut others = (0..cluster.nodes.len()).filter(|node| *node != old);
        others.find(|node| cluster.nodes[*node].leads()).context("no other node leads")
    })?;
    let ms = began.elapsed().as_millis();
    cluster.heal()?;
    Ok(ms)
}
