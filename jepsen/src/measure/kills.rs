//! Availability while processes are killed.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::Signal;

use super::probe::{Probes, Sample, Table, percentile};
use crate::cluster::{ADMIN, Cluster};
use crate::system::block_on;

const CLIENTS: usize = 4;

pub(super) fn failover(mut cluster: Cluster, kills: usize) -> Result<()> {
    let probes = start_probes(&cluster)?;
    let client = cluster.client(ADMIN)?;
    let (mut gaps, mut failed) = (Vec::new(), 0);
    for _ in 0..kills {
        let leader = cluster.leader()?;
        let killed = Instant::now();
        cluster.nodes[leader].stop(Signal::KILL)?;
        let next = block_on(Sample::take(client.clone()));
        gaps.push((next.ended - killed).as_millis());
        failed += usize::from(!next.is_ok);
        cluster.heal()?;
    }
    failed += probes.stop().iter().filter(|sample| !sample.is_ok).count();
    let [p50, p99, longest] = [50, 99, 100].map(|percent| percentile(gaps.clone(), percent));
    let mut table = Table::new("kills | p50, ms | p99, ms | longest, ms | failed calls");
    table.row(
        &format!("{kills} | {p50} | {p99} | {longest} | {failed}"),
        failed == 0 && p50 <= 1_200 && p99 <= 2_000 && longest <= 2_500,
    );
    table.finish()
}

pub(super) fn churn(mut cluster: Cluster, kills: u32) -> Result<()> {
    const PERIOD: Duration = Duration::from_secs(30);
    let probes = start_probes(&cluster)?;
    let (began, mut rng, mut leaders) = (Instant::now(), fastrand::Rng::with_seed(1), 0);
    for kill in 1..=kills {
        let victim = rng.usize(..cluster.nodes.len());
        leaders += usize::from(victim == cluster.leader()?);
        cluster.nodes[victim].stop(Signal::KILL)?;
        sleep(PERIOD / 3);
        cluster.heal()?;
        sleep((PERIOD * kill).saturating_sub(began.elapsed()));
    }
    let window = |at: Instant| ((at - began).as_millis() / 100) as usize;
    let windows = window(Instant::now());
    let served: BTreeSet<_> =
        probes.stop().iter().filter(|it| it.is_ok).map(|it| window(it.ended)).collect();
    let served = served.range(..windows).count();
    let percent = 100.0 * served as f64 / windows as f64;
    let mut table = Table::new("kills | of the leader | windows | served | share");
    table.row(
        &format!("{kills} | {leaders} | {windows} | {served} | {percent:.2} %"),
        percent >= 99.9,
    );
    table.finish()
}

fn start_probes(cluster: &Cluster) -> Result<Probes> {
    Ok(Probes::start((0..CLIENTS).map(|_| cluster.client(ADMIN)).collect::<Result<Vec<_>>>()?))
}
