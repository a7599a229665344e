//! Five nodes in three regions must survive the loss of each region, and `conclave drill region` must say the same.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::job::{Job, NEAR, wait_for_leader_at_home};
use super::load::{Call, Load, list_keys, writes};
use crate::cluster::topology::{HOME, REGIONS, Topology};
use crate::cluster::{AS_ADMIN, Cluster};
use crate::fault::region;
use crate::system::{output, retry};

const OUTAGE_MAX: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Loss {
    Kill,
    Cut,
}

/// One loss of a region, until all clients are served again after the healing.
struct Round {
    region: usize,
    loss: Loss,
    hit_leader: bool,
    period: std::ops::Range<Instant>,
}

pub(super) fn run(job: &mut Job) -> Result<()> {
    let mut cluster = job.start(Topology::TWO_TWO_ONE.placement(), NEAR)?;
    let load = Load::start(job, &cluster, region_of)?;
    load.wait_for_service(|_| true)?;
    // The home region loses the leadership, so the next regions can lose the leader too.
    let cells = [Loss::Kill, Loss::Cut].map(|loss| [0, 1, 2].map(|region| (region, loss)));
    let mut rounds = Vec::new();
    for number in 1..=job.count {
        for &(region, loss) in cells.as_flattened() {
            if region == HOME && !job.is_short {
                wait_for_leader_at_home(&cluster)?;
            }
            let round = lose_region(job, &mut cluster, &load, region, loss);
            rounds.push(round.with_context(|| format!("{loss:?} of {}", REGIONS[region]))?);
        }
        job.note(&format!("each region was killed and cut off {number} times"));
    }
    output(&mut cluster.command("backup create --to backups"))?;
    let mut drills = Vec::new();
    for region in 0..if job.is_short { 1 } else { REGIONS.len() } {
        drills.push(drill(job, &cluster, region)?);
    }
    let calls = load.stop();
    let keys = list_keys(&cluster, 0)?;
    let lost = writes(&calls).into_iter().find(|write| !keys.contains(&write.key_id));
    ensure!(lost.is_none(), "an acknowledged write is lost: {lost:?}");

    job.columns = "region | loss | rounds | with the leader | longest wait, ms | failed calls | acknowledged writes | lost writes".to_owned();
    for &(region, loss) in cells.as_flattened() {
        let rounds: Vec<_> =
            rounds.iter().filter(|it| (it.region, it.loss) == (region, loss)).collect();
        let is_judged = |call: &&Call| {
            is_connected(call.client, region, loss)
                && rounds.iter().any(|round| call.overlaps(&round.period))
        };
        let calls: Vec<_> = calls.iter().filter(is_judged).cloned().collect();
        let longest = calls.iter().map(Call::duration).max().unwrap_or(Duration::MAX);
        let errors: Vec<_> = calls.iter().filter_map(|call| call.result.as_ref().err()).collect();
        errors.first().inspect(|error| job.note(error));
        let writes = writes(&calls);
        let cells = format!(
            "{} | {loss:?} | {} | {} | {} | {} | {} | {}",
            REGIONS[region],
            rounds.len(),
            rounds.iter().filter(|round| round.hit_leader).count(),
            longest.as_millis(),
            errors.len(),
            writes.len(),
            writes.iter().filter(|write| !keys.contains(&write.key_id)).count(),
        );
        job.rows.push((cells, errors.is_empty() && job.accepts(longest, OUTAGE_MAX)));
    }
    job.rows.extend(drills);
    Ok(())
}

fn region_of(client: usize) -> usize {
    client % REGIONS.len()
}

/// Whether the client reaches a quorum during the loss. The clients of a killed region must fail over too.
fn is_connected(client: usize, region: usize, loss: Loss) -> bool {
    loss == Loss::Kill || region_of(client) != region
}

fn lose_region(
    job: &Job,
    cluster: &mut Cluster,
    load: &Load,
    region: usize,
    loss: Loss,
) -> Result<Round> {
    let hit_leader = cluster.nodes_in(region).contains(&cluster.leader()?);
    let began = Instant::now();
    match loss {
        Loss::Kill => region::kill(cluster, region)?,
        Loss::Cut => region::cut(cluster, region)?,
    };
    let in_effect = Instant::now();
    load.wait_for_service(|client| is_connected(client, region, loss))?;
    if !job.is_short {
        // Otherwise the healing could end a wait that would exceed the limit.
        sleep(OUTAGE_MAX.saturating_sub(in_effect.elapsed()));
    }
    let is_served_alone = |call: &Call| {
        call.began > in_effect && call.result.is_ok() && !is_connected(call.client, region, loss)
    };
    ensure!(
        !load.calls_after(in_effect).iter().any(is_served_alone),
        "a client in the region that is cut off was served"
    );
    cluster.heal()?;
    load.wait_for_service(|_| true)?;
    Ok(Round { region, loss, hit_leader, period: began..Instant::now() })
}

/// Runs a drill from another region, and returns its row.
fn drill(job: &Job, cluster: &Cluster, region: usize) -> Result<(String, bool)> {
    let name = REGIONS[region];
    let command = |options: &str| {
        let words = format!("--output json drill region {name} {AS_ADMIN} {options}");
        cluster.command_in((region + 1) % REGIONS.len(), &words)
    };
    retry(|| output(&mut command("--check")))?;
    let hit_leader = usize::from(cluster.nodes_in(region).contains(&cluster.leader()?));
    let options = if job.is_short { "--rto 30s --duration 3s --baseline 1s" } else { "--rto 3s" };
    let done = command(options).output()?;
    let errors = String::from_utf8_lossy(&done.stderr);
    let report: Value = serde_json::from_slice(&done.stdout).context(errors.to_string())?;
    let is_met = done.status.success() && report["verdict"] == "succeeded";
    if !is_met {
        job.note(&errors);
    }
    let phases = report["latency"].as_array().context("the report has no latency")?;
    let failed: Option<u64> = phases.iter().map(|phase| phase["failed"].as_u64()).sum();
    let failed = failed.context("the report has no failed calls")?;
    let [rto_ms, writes, lost] =
        ["rto_ms", "acknowledged_writes", "lost_writes"].map(|it| &report[it]);
    Ok((
        format!(
            "{name} | `drill region` | 1 | {hit_leader} | {rto_ms} | {failed} | {writes} | {lost}"
        ),
        is_met,
    ))
}
