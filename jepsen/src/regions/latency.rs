//! What the distance between regions adds to Encrypt.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use conclave_client::Client;
use conclave_proto::v1::PutKeyPolicyRequest;

use super::job::{AWAY, CLIENTS, FAR, Job, NEAR, wait_for_leader_at_home};
use crate::cluster::topology::{HOME, Topology};
use crate::cluster::{ADMIN, Cluster};
use crate::judge::use_counts::counting_policy;
use crate::measure::probe::{Probes, Sample, encrypt_request, percentile_ms};
use crate::system::block_on;

/// The limit for the median of the pairs' ratios.
const RATIO_MAX: f64 = 1.10;
/// The limit for the median Encrypt beside the leader.
const ROUND_TRIPS_MAX: f64 = 1.2;
/// The limit for the median Encrypt in any region, under the goal `region` at the distance [`FAR`].
const FAR_ROUND_TRIPS_MAX: f64 = 1.15;
/// Lasts beyond the client's second survey, in case that a busy machine has spoilt the first.
const CALLS_UNTIL_MOVE_MAX: usize = 500;
/// The length of one measurement of a pair.
const TURN: Duration = Duration::from_secs(1);
const ROUND_TRIPS: [Duration; 3] = [Duration::from_millis(10), NEAR, FAR];
const TOPOLOGIES: [Topology; 6] = [
    Topology::ONE_REGION,
    Topology::ONE_ONE_ONE,
    Topology::TWO_TWO_ONE,
    Topology::TWO_TWO,
    Topology::TWO_ONE,
    Topology::THREE_TWO,
];

/// A local cluster and a cluster with a far standby take turns, so that both meet the same noise of the machine.
pub(super) fn compare_with_local(job: &mut Job) -> Result<()> {
    let local = job.start(Topology::ONE_REGION.placement(), Duration::ZERO)?;
    let far = job.start(Topology::TWO_ONE.placement(), FAR)?;
    // In both clusters, half of the clients call the leader, and half a follower.
    let leader = local.leader()?;
    let clusters = [&local, &far];
    let clients = [
        connect(&local, HOME, &[leader, (leader + 1) % local.nodes.len()], client_count(job))?,
        connect(&far, HOME, &Vec::from_iter(far.nodes_in(HOME)), client_count(job))?,
    ];
    let (mut samples, mut ratios) = ([Vec::new(), Vec::new()], Vec::new());
    for pair in 0..job.count as usize {
        let mut medians = [0.0; 2];
        for side in [pair % 2, 1 - pair % 2] {
            let probes = start_probes(clusters[side], HOME, &clients[side]);
            sleep(TURN);
            let turn = probes.finish()?;
            medians[side] = percentile_ms(&turn, 50);
            samples[side].extend(turn);
        }
        ratios.push(medians[1] / medians[0]);
    }
    ratios.sort_by(f64::total_cmp);
    let [low, median, high] = [1, 2, 3].map(|quarter| ratios[ratios.len() * quarter / 4]);
    job.columns = "pairs | local: p50 / p99, ms | 2+1 at 150 ms: p50 / p99, ms | median ratio of the p50 (quartiles)".to_owned();
    let [local, far] = samples.each_ref().map(|it| cell(it));
    job.rows.push((
        format!("{} | {local} | {far} | {median:.3} ({low:.3} to {high:.3})", job.count),
        job.is_short || median <= RATIO_MAX,
    ));
    Ok(())
}

/// Half of the clients sit at home, and half in the second region. Each client calls a node of its own region.
pub(super) fn measure_topologies(job: &mut Job) -> Result<()> {
    let (topologies, round_trips): (&[_], &[_]) = match job.is_short {
        true => (&[Topology::ONE_ONE_ONE], &[NEAR]),
        false => (&TOPOLOGIES, &ROUND_TRIPS),
    };
    job.columns = "nodes per region | goal | clients".to_owned();
    for round_trip in round_trips {
        job.columns += &format!(" | {} ms apart", round_trip.as_millis());
    }
    for topology in topologies {
        let placement = topology.placement();
        let mut cluster = job.start(placement, Duration::ZERO)?;
        add_limit(&cluster)?;
        let places = [(HOME, "at home"), (AWAY, "second region")];
        let places = &places[..topology.regions().min(places.len())];
        let mut rows: Vec<_> = places
            .iter()
            .map(|(_, place)| (format!("{topology} | `{}` | {place}", placement.goal), true))
            .collect();
        for round_trip in round_trips {
            cluster.network.set_distance(*round_trip)?;
            wait_for_leader_at_home(&cluster)?;
            let mut clients = Vec::new();
            for (region, _) in places {
                let nodes = Vec::from_iter(cluster.nodes_in(*region));
                clients.push((
                    *region,
                    connect(&cluster, *region, &nodes, client_count(job) / places.len())?,
                ));
            }
            let probes: Vec<_> = clients
                .iter()
                .map(|(region, clients)| start_probes(&cluster, *region, clients))
                .collect();
            sleep(Duration::from_secs(job.count.into()));
            for ((row, passes), probes) in rows.iter_mut().zip(probes) {
                let samples = probes.finish()?;
                *row += &format!(" | {}", cell(&samples));
                if *round_trip == FAR && topology.regions() == 3 {
                    *passes = percentile_ms(&samples, 50)
                        <= FAR_ROUND_TRIPS_MAX * FAR.as_secs_f64() * 1e3;
                }
            }
        }
        job.rows.extend(rows);
    }
    Ok(())
}

/// Gives the key a limit that no run reaches, so that each use has a counter and its guard.
fn add_limit(cluster: &Cluster) -> Result<()> {
    let _in_region = cluster.network.enter(HOME);
    let client = cluster.client(ADMIN)?;
    let key_id = block_on(client.encrypt(encrypt_request()))?.value.key_id;
    let policy = counting_policy(1_000_000_000);
    block_on(client.put_key_policy(PutKeyPolicyRequest { key_id, policy, ..Default::default() }))?;
    Ok(())
}

/// All clients sit beside the leader, with and without pauses between their calls.
pub(super) fn measure_beside_leader(job: &mut Job) -> Result<()> {
    let cluster = job.start(Topology::ONE_ONE_ONE.placement(), NEAR)?;
    let leader = wait_for_leader_at_home(&cluster)?;
    let clients = connect(&cluster, HOME, &[leader], client_count(job))?;
    job.columns = "clients | p50 / p99, ms | p50 in round trips".to_owned();
    for (name, pauses) in [("with pauses", true), ("without pauses", false)] {
        let in_region = cluster.network.enter(HOME);
        let probes = Probes::start_with(clients.clone(), pauses);
        drop(in_region);
        sleep(Duration::from_secs(job.count.into()));
        let samples = probes.finish()?;
        let round_trips = percentile_ms(&samples, 50) / (NEAR.as_secs_f64() * 1e3);
        job.rows.push((
            format!("{name} | {} | {round_trips:.2}", cell(&samples)),
            job.is_short || round_trips <= ROUND_TRIPS_MAX,
        ));
    }
    check_move_to_leader(&cluster, leader)
}

/// A client at home, whose first endpoint is a distant follower, must find the leader.
fn check_move_to_leader(cluster: &Cluster, leader: usize) -> Result<()> {
    let _in_region = cluster.network.enter(HOME);
    let count = cluster.nodes.len();
    let client = cluster.client_of(ADMIN, (1..=count).map(|step| (leader + step) % count))?;
    let at_leader = client.endpoints().last().cloned();
    for _ in 0..CALLS_UNTIL_MOVE_MAX {
        if Some(block_on(client.encrypt(encrypt_request()))?.endpoint) == at_leader {
            return Ok(());
        }
    }
    bail!("the client still calls a distant follower after {CALLS_UNTIL_MOVE_MAX} calls")
}

/// A debug build cannot serve all clients beside the other scenarios.
fn client_count(job: &Job) -> usize {
    if job.is_short { 2 } else { CLIENTS }
}

/// Clients in `region`, each with an open connection to one of `nodes`.
fn connect(cluster: &Cluster, region: usize, nodes: &[usize], count: usize) -> Result<Vec<Client>> {
    let _in_region = cluster.network.enter(region);
    let clients = nodes.iter().cycle().take(count).map(|node| cluster.client_of(ADMIN, [*node]));
    let clients: Vec<_> = clients.collect::<Result<_>>()?;
    let first_calls =
        block_on(futures::future::join_all(clients.iter().cloned().map(Sample::take)));
    ensure!(first_calls.iter().all(|call| call.is_ok), "a first Encrypt failed");
    Ok(clients)
}

fn start_probes(cluster: &Cluster, region: usize, clients: &[Client]) -> Probes {
    let _in_region = cluster.network.enter(region);
    Probes::start(clients.to_vec())
}

fn cell(samples: &[Sample]) -> String {
    format!("{:.1} / {:.1}", percentile_ms(samples, 50), percentile_ms(samples, 99))
}
