//! A connected majority must serve within 3 s, and each node must report truthfully whether the node serves.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper_util::rt::TokioExecutor;

use super::probe::{Probes, Sample, Table, percentile};
use crate::cluster::{ADMIN, Cluster, pinned};
use crate::fault::Shape;
use crate::system::{block_on, retry};
use crate::workload::dial;

const OUTAGE_MAX: Duration = Duration::from_secs(3);
/// How long a node that cannot serve may claim to be ready.
const ALARM_MAX: Duration = Duration::from_secs(3);
/// The limit for a success with all endpoints, and for a refusal by one node.
const CALL_MS_MAX: u128 = 2_000;
const READY_MS_MAX: u128 = 5_000;
/// How long a partition lasts at least: beyond the timeouts of connections, and a whole probing cycle of a deposed leader.
const PARTITION: Duration = Duration::from_secs(7);
/// New terms from the last change of the links until the end of the healing.
const TERMS_MAX: u64 = 4;
/// New log lines of each node in the same time.
const LINES_MAX: usize = 20;

pub(super) fn measure(clusters: impl Iterator<Item = Result<Cluster>>) -> Result<()> {
    let mut table = Table::new(
        "nodes | shape | victim | longest outage, ms | slowest call after 3 s, ms | not ready after, ms | slowest refusal, ms | false reports | ready after healing, ms | terms | log lines",
    );
    for cluster in clusters {
        let mut cluster = cluster?;
        for shape in Shape::ALL {
            for hits_leader in [true, false] {
                measure_one(&mut cluster, shape, hits_leader, &mut table)?;
            }
        }
    }
    table.finish()
}

fn measure_one(
    cluster: &mut Cluster,
    shape: Shape,
    hits_leader: bool,
    table: &mut Table,
) -> Result<()> {
    let nodes = cluster.nodes.len();
    let has_majority = shape.leaves_majority(nodes);
    let victim_first = |cluster: &Cluster| {
        let (leader, mut order) = (cluster.leader()?, Vec::from_iter(0..nodes));
        order.sort_by_key(|node| (*node == leader) != hits_leader);
        anyhow::Ok(order)
    };
    let client = cluster.client(ADMIN)?;
    let probes = Probes::start((0..nodes).map(|node| pinned(&client, node)));
    let order = victim_first(cluster)?;
    shape.flap(&mut cluster.network, &order)?;
    // The breaks may have moved the leadership.
    let (order, before) = (victim_first(cluster)?, term_and_lines(cluster)?);
    shape.cut_links(&mut cluster.network, &order)?;
    let cut = Instant::now();
    let alarms = first_alarms(cluster, cut)?;

    let (mut calls, mut false_reports, mut alarm, mut refusal) = (Vec::new(), 0, 0, 0);
    while cut.elapsed() < PARTITION {
        for (node, first_alarm) in alarms.iter().enumerate() {
            let reports = reports(cluster, node)?;
            let call = block_on(Sample::take(pinned(&client, node)));
            false_reports += reports.iter().filter(|report| **report != call.is_ok).count();
            if !call.is_ok {
                alarm = alarm.max(first_alarm.unwrap_or(PARTITION).as_millis());
                refusal = refusal.max(call.ms());
            }
        }
        if has_majority {
            // A new client knows no good endpoint, like the command line.
            calls.push(block_on(Sample::take(cluster.client(ADMIN)?)));
        }
        sleep(Duration::from_millis(250));
    }
    let exit_code = cluster.command("status").output()?.status.code();
    false_reports += usize::from(exit_code != Some(if has_majority { 0 } else { 6 }));
    cluster.network.wait_for_effect()?;

    let healed = Instant::now();
    cluster.heal()?;
    for node in 0..nodes {
        retry(|| {
            ensure!(reports(cluster, node)? == [true; 4], "a node is not ready");
            Ok(())
        })?;
    }
    let ready = healed.elapsed().as_millis();
    // Nodes that come back must not disturb the others.
    sleep(OUTAGE_MAX);
    let outage = longest_outage(probes, if has_majority { cut } else { healed });
    let after = term_and_lines(cluster)?;
    let (terms, lines) = (after.0 - before.0, after.1 - before.1);
    let slowest = has_majority.then(|| percentile(calls.iter().map(Sample::ms), 100));
    let slowest = slowest.map_or("no majority".to_owned(), |ms| ms.to_string());
    let victim = if hits_leader { "leader" } else { "follower" };
    table.row(
        &format!("{nodes} | {shape:?} | {victim} | {outage} | {slowest} | {alarm} | {refusal} | {false_reports} | {ready} | {terms} | {lines}"),
        outage <= OUTAGE_MAX.as_millis()
            && calls.iter().all(|call| call.is_ok && call.ms() <= CALL_MS_MAX)
            && alarm <= ALARM_MAX.as_millis()
            && refusal <= CALL_MS_MAX
            && false_reports == 0
            && ready <= READY_MS_MAX
            && terms <= TERMS_MAX
            && lines <= LINES_MAX * nodes,
    );
    Ok(())
}

/// For each node, the time after `cut` at which all four reports first said "not ready". Watches for [`ALARM_MAX`].
fn first_alarms(cluster: &Cluster, cut: Instant) -> Result<Vec<Option<Duration>>> {
    let mut alarms = vec![None; cluster.nodes.len()];
    while cut.elapsed() < ALARM_MAX {
        for (node, alarm) in alarms.iter_mut().enumerate() {
            if alarm.is_none()
                && !cluster.nodes[node].is_ready()
                && reports(cluster, node)? == [false; 4]
            {
                *alarm = Some(cut.elapsed());
            }
        }
        sleep(Duration::from_millis(100));
    }
    Ok(alarms)
}

/// The longest time without a success at any node, in milliseconds.
fn longest_outage(probes: Probes, since: Instant) -> u128 {
    let mut times = vec![since, Instant::now()];
    times.extend(probes.stop().iter().filter(|it| it.is_ok && it.ended > since).map(|it| it.ended));
    times.sort_unstable();
    percentile(times.windows(2).map(|pair| (pair[1] - pair[0]).as_millis()), 100)
}

/// The highest term, and the lines of all logs.
fn term_and_lines(cluster: &Cluster) -> Result<(u64, usize)> {
    let (mut term, mut lines) = (0, 0);
    for (index, node) in cluster.nodes.iter().enumerate() {
        term = cluster.status(index, true)?.nodes.iter().map(|it| it.term).fold(term, u64::max);
        lines += std::fs::read_to_string(&node.log)?.lines().count();
    }
    Ok((term, lines))
}

/// Whether the node claims to serve in `/readyz`, the metrics, its status and gRPC health.
fn reports(cluster: &Cluster, node: usize) -> Result<[bool; 4]> {
    Ok([
        cluster.nodes[node].is_ready(),
        cluster.nodes[node].get("/metrics")?.contains("\nconclave_ready_bool 1"),
        cluster.status(node, true)?.nodes.iter().any(|status| status.has_quorum),
        block_on(is_serving(cluster, node))?,
    ])
}

async fn is_serving(cluster: &Cluster, node: usize) -> Result<bool> {
    // gRPC frames of `grpc.health.v1`: a flag, four bytes of length, and the only field of the message.
    const CHECK_KMS: &[u8] = b"\0\0\0\0\x11\x0a\x0fconclave.v1.Kms";
    const SERVING: &[u8] = b"\0\0\0\0\x02\x08\x01";
    let api = cluster.nodes[node].api;
    let stream = dial(&cluster.tls(ADMIN)?, api, "h2").await?;
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await?;
    tokio::spawn(connection);
    let request = hyper::Request::post(format!("https://{api}/grpc.health.v1.Health/Check"))
        .header("content-type", "application/grpc")
        .body(Full::new(Bytes::from_static(CHECK_KMS)))?;
    Ok(sender.send_request(request).await?.collect().await?.to_bytes() == SERVING)
}
