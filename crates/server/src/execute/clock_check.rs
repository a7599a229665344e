//! Keeps a waiting period from beginning at a cluster time that lags.
//!
//! Of two reachable voters, the slower clock gives the cluster time. When the third voter returns,
//! that time jumps ahead, and a deletion that was dated in between could be due at once.

use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, unavailable};
use conclave_proto::record::Member;
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::status::fetch_member_status;

/// How far a clock may be ahead of the cluster time, and so the most that a waiting period loses.
const LEAD_MS_MAX: u64 = 10 * 60_000;

/// The cluster time never falls, so a confirmation loses at most its age.
const CONFIRMATION_AGE_MAX: Duration = Duration::from_secs(10);

/// The clocks of the voters that have answered so far.
#[derive(Default)]
struct ClockTally {
    agreeing: usize,
    ahead: usize,
}

impl ClockTally {
    fn count(&mut self, clock_ms: u64, cluster_ms: u64) {
        match clock_ms > cluster_ms.saturating_add(LEAD_MS_MAX) {
            true => self.ahead += 1,
            false => self.agreeing += 1,
        }
    }

    /// Whether the other voters are too few to move the cluster time ahead.
    fn is_confirmed(&self, voters: usize) -> bool {
        self.agreeing > voters / 2
    }

    /// Silent voters alone raise no doubt.
    fn is_in_doubt(&self, voters: usize) -> bool {
        self.ahead > 0 && !self.is_confirmed(voters)
    }
}

/// Refuses to schedule a deletion while a clock is ahead, unless a majority confirms the cluster time.
pub(super) async fn check_clocks(node: &Node, hosted: &HostedDomain) -> Result<(), RequestError> {
    let began = Instant::now();
    let is_fresh = |confirmed: Instant| began.duration_since(confirmed) < CONFIRMATION_AGE_MAX;
    if !hosted.is_open() || node.clocks_confirmed.lock().is_some_and(is_fresh) {
        return Ok(());
    }
    let Some(cluster_ms) = hosted.replica.now_ms() else { return Ok(()) };
    let voters = hosted.roster()?.voters().to_vec();
    let count = voters.len();
    let mut clocks: FuturesUnordered<_> =
        voters.into_iter().map(|voter| read_clock(node, hosted, voter)).collect();
    let mut tally = ClockTally::default();
    while !tally.is_confirmed(count)
        && let Some(clock_ms) = clocks.next().await
    {
        clock_ms.into_iter().for_each(|clock_ms| tally.count(clock_ms, cluster_ms));
    }
    if tally.is_confirmed(count) {
        *node.clocks_confirmed.lock() = Some(began);
    }
    match tally.is_in_doubt(count) {
        true => Err(unavailable(
            "the nodes' clocks disagree with the cluster time, so the waiting period could end early; \
             an operator must repair the clocks, see `conclave doctor`",
        )),
        false => Ok(()),
    }
}

/// The wall clock of a voter that proves to be open.
async fn read_clock(node: &Node, hosted: &HostedDomain, voter: Member) -> Option<u64> {
    if voter.name == node.name {
        return Some(hosted.replica.clock_status().wall_ms);
    }
    let (report, is_open) = fetch_member_status(node, hosted, &voter).await?;
    is_open.then_some(report.clock_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_outweighs_a_clock_that_is_ahead() {
        const NOW: u64 = 1_800_000_000_000;
        const AHEAD: u64 = NOW + LEAD_MS_MAX + 1;
        for (voters, clocks, expected) in [
            (3, &[NOW, AHEAD][..], true),
            (3, &[NOW, AHEAD, AHEAD], true),
            (5, &[NOW, NOW, AHEAD], true),
            (4, &[NOW, NOW, AHEAD], true),
            (1, &[AHEAD], true),
            (3, &[NOW, AHEAD, NOW], false),
            (3, &[0, AHEAD - 1], false),
            (3, &[NOW], false),
        ] {
            let mut tally = ClockTally::default();
            clocks.iter().for_each(|clock_ms| tally.count(*clock_ms, NOW));
            assert_eq!(tally.is_in_doubt(voters), expected, "{clocks:?} of {voters}");
        }
    }
}
