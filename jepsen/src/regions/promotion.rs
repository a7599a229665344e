//! Promotions under load. A failback ends each round, and so prepares the next round.

use std::collections::HashSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use super::job::{AWAY, FAR, Job, NEAR};
use super::load::{Call, Load, Write, list_keys, writes};
use super::standby::{
    OLDER, Promotion, fail_back, list_lost_changes, lose_home, promote, reopen, wait_until_applied,
};
use crate::cluster::Cluster;
use crate::cluster::network::{Impairment, links};
use crate::cluster::topology::{HOME, Topology};

/// With 2+1 nodes, a write that is this old at the loss must survive.
const LAG_MAX: Duration = Duration::from_secs(1);

/// The loss of the home region, and the promotion.
struct Failover {
    /// The calls at home until the loss.
    calls: Vec<Call>,
    lost_at: Instant,
    /// All writes up to this log index must survive, however slow the machine is.
    safe_index: u64,
    promoted: usize,
    promotion: Promotion,
    older_disk_refused: bool,
}

/// The sums and the worst values of all rounds.
#[derive(Default)]
struct Totals {
    writes: usize,
    lost: usize,
    /// The age of the oldest lost write, at the loss.
    lag: Duration,
    promotion: Duration,
    refusals: usize,
    failback_calls: usize,
    failback_failures: usize,
}

/// The standby may lack the last writes.
pub(super) fn run_two_one(job: &mut Job) -> Result<()> {
    run(job, Topology::TWO_ONE, FAR, fail_over_two_one)
}

/// Each write is on the disk of a standby before its acknowledgement.
pub(super) fn run_two_two(job: &mut Job) -> Result<()> {
    run(job, Topology::TWO_TWO, NEAR, fail_over_two_two)
}

fn run(
    job: &mut Job,
    topology: Topology,
    round_trip: Duration,
    fail_over: impl Fn(&Job, &mut Cluster, u32) -> Result<Failover>,
) -> Result<()> {
    let mut cluster = job.start(topology.placement(), round_trip)?;
    let (mut totals, mut kept) = (Totals::default(), Vec::new());
    for round in 0..job.count {
        let failover = fail_over(job, &mut cluster, round).context("failover")?;
        let keys = list_keys(&cluster, failover.promoted)?;
        check_kept(&kept, &keys)?;
        let writes = writes(&failover.calls);
        totals.writes += writes.len();
        let (survivors, lost): (Vec<_>, Vec<_>) =
            writes.into_iter().partition(|it| keys.contains(&it.key_id));
        check_loss(&survivors, &lost, failover.safe_index)?;
        if !lost.is_empty() {
            // With one standby, both disks at home have each acknowledged write that the standby lacks.
            let listed = list_lost_changes(&cluster, 0, failover.promoted)?;
            let hidden = lost.iter().find(|write| !listed.contains(&write.key_id));
            ensure!(hidden.is_none(), "`standby lost-changes` does not list {hidden:?}");
        }
        kept.extend(survivors);
        let ages =
            lost.iter().map(|it| failover.lost_at.saturating_duration_since(it.acknowledged));
        let lag = ages.max().unwrap_or_default();
        totals.lost += lost.len();
        totals.lag = totals.lag.max(lag);
        totals.promotion = totals.promotion.max(failover.promotion.took);
        totals.refusals += usize::from(failover.older_disk_refused);

        let load = Load::start(job, &cluster, |_| AWAY)?;
        fail_back(&mut cluster, failover.promoted).context("failback")?;
        load.wait_for_service(|_| true)?;
        let calls = load.stop();
        let errors: Vec<_> = calls.iter().filter_map(|call| call.result.as_ref().err()).collect();
        errors.first().inspect(|error| job.note(&format!("during the failback: {error}")));
        totals.failback_calls += calls.len();
        totals.failback_failures += errors.len();
        kept.extend(super::load::writes(&calls));
        let (number, took) = (round + 1, failover.promotion.took);
        job.note(&format!(
            "promotion {number} took {took:.1?}, and lost {} writes of the last {lag:.0?}",
            lost.len()
        ));
    }
    check_kept(&kept, &list_keys(&cluster, 0)?)?;

    job.columns = "topology | round trip, ms | promotions | slowest, ms | acknowledged writes | lost writes | oldest lost write, ms | older disks refused | calls during failback | failed".to_owned();
    let Totals { writes, lost, lag, promotion, refusals, failback_calls, failback_failures } =
        totals;
    let cells = format!(
        "{topology} | {} | {} | {} | {writes} | {lost} | {} | {refusals} | {failback_calls} | {failback_failures}",
        round_trip.as_millis(),
        job.count,
        promotion.as_millis(),
        lag.as_millis(),
    );
    job.rows.push((cells, failback_failures == 0 && job.accepts(lag, LAG_MAX)));
    Ok(())
}

fn fail_over_two_one(job: &Job, cluster: &mut Cluster, _round: u32) -> Result<Failover> {
    let standby = cluster.nodes_in(AWAY).start;
    let load = Load::start(job, cluster, |_| HOME)?;
    let safe_index = load.wait_for_write()?.log_index;
    wait_until_applied(cluster, standby, safe_index)?;
    // The loss must not follow the wait directly, or the harness would hide a lag.
    load.wait_for_service(|_| true)?;
    sleep(if job.is_short { Duration::ZERO } else { 3 * LAG_MAX });
    let lost_at = lose_home(cluster)?;
    let calls = load.abandon();
    let promotion = promote(cluster, standby, cluster.nodes_in(HOME))?;
    ensure!(promotion.verdict == "may-lose-writes", "the command does not warn of lost writes");
    Ok(Failover {
        calls,
        lost_at,
        safe_index,
        promoted: standby,
        promotion,
        older_disk_refused: false,
    })
}

/// One standby misses the last writes. In every second round, the operator tries this standby first.
fn fail_over_two_two(job: &Job, cluster: &mut Cluster, round: u32) -> Result<Failover> {
    let first = cluster.nodes_in(AWAY).start;
    let (older, newer) = if round % 4 < 2 { (first, first + 1) } else { (first + 1, first) };
    let load = Load::start(job, cluster, |_| HOME)?;
    load.wait_for_service(|_| true)?;
    let around_older = links(cluster.nodes.len(), |from, to| from == older || to == older);
    cluster.network.impair(&around_older, Impairment::Drop)?;
    load.wait_for_write()?;
    let lost_at = lose_home(cluster)?;
    let calls = load.abandon();
    let tries_older = round.is_multiple_of(2);
    if tries_older {
        match promote(cluster, older, []) {
            Err(error) if error.to_string().contains(OLDER) => {}
            Err(error) => {
                return Err(error.context("the older disk was refused for another reason"));
            }
            Ok(_) => bail!("the older disk of {} was promoted", cluster.nodes[older].name),
        }
        reopen(cluster, older)?;
    }
    let promotion = promote(cluster, newer, [])?;
    ensure!(
        promotion.verdict == "lossless-unless-promoted",
        "the verdict is {}",
        promotion.verdict
    );
    let (safe_index, older_disk_refused) = (u64::MAX, tries_older);
    Ok(Failover { calls, lost_at, safe_index, promoted: newer, promotion, older_disk_refused })
}

/// Checks that the writes of earlier rounds still exist.
fn check_kept(kept: &[Write], keys: &HashSet<String>) -> Result<()> {
    let missing = kept.iter().find(|write| !keys.contains(&write.key_id));
    ensure!(missing.is_none(), "a write of an earlier round or of a failback is lost: {missing:?}");
    Ok(())
}

/// Checks that the lost writes are the end of the log, and come after `safe_index`.
fn check_loss(survivors: &[Write], lost: &[Write], safe_index: u64) -> Result<()> {
    let kept_index = survivors.iter().map(|write| write.log_index).fold(safe_index, u64::max);
    let early = lost.iter().find(|write| write.log_index <= kept_index);
    ensure!(early.is_none(), "a write that a standby had received is lost: {early:?}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_unreplicated_end_of_the_log_may_be_lost() {
        let write =
            |log_index| Write { key_id: String::new(), log_index, acknowledged: Instant::now() };
        let accepts =
            |survivor, lost, safe| check_loss(&[write(survivor)], &[write(lost)], safe).is_ok();
        assert!(accepts(5, 6, 5));
        assert!(!accepts(7, 6, 5), "a gap");
        assert!(!accepts(5, 6, 6), "the standby had the write");
        assert!(!accepts(5, 6, u64::MAX), "2+2");
    }
}
