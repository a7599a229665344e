//! The check of the nodes' clocks, and of the cluster time.

use std::ops::RangeInclusive;

use conclave_proto::v1::{NodeStatus, StatusResponse};

use super::code::Code;
use super::problem::Problem;
use crate::text::utc;

const OFFSET_MS_MAX: u64 = 10_000;

const OFFSET_ADVICE: &str =
    "repair NTP on the node. If all nodes are named, check this machine first";
const HELD_ADVICE: &str = "if that clock is wrong, repair NTP, and restart no node until then. If \
    it is right, as after a pause of the machines, a rolling restart accepts the clocks; until \
    then, credentials last longer and access keys may fail";
const STANDSTILL_ADVICE: &str = "if the clocks are behind, repair NTP. If they are right, the \
    cluster has followed a wrong time, and no restart helps: keep the backups from before";

/// How the clock of `node` differs from this machine's clock, which showed `time_ms` during the
/// request. This also works without a quorum, and for a sealed node.
pub fn describe_clock_offset(node: &NodeStatus, time_ms: &RangeInclusive<u64>) -> Option<String> {
    let ahead = node.clock_ms.saturating_sub(*time_ms.end());
    let behind = time_ms.start().saturating_sub(node.clock_ms);
    let (offset, direction) = (ahead, "ahead of").max((behind, "behind"));
    (node.clock_ms != 0 && offset > OFFSET_MS_MAX)
        .then(|| format!("is {} s {direction} this machine's clock", offset / 1000))
}

/// A failure if the cluster time is ahead of the clocks. It never decreases, so it then stands still.
pub fn find_standstill(status: &StatusResponse) -> Option<Problem> {
    let voters = || status.nodes.iter().filter(|node| node.is_voter() && node.has_quorum);
    let cluster_ms = voters().map(|node| node.cluster_time_ms).max()?;
    let mut clocks: Vec<u64> = voters().map(|node| node.clock_ms).filter(|ms| *ms != 0).collect();
    clocks.sort_unstable();
    // The leader takes the lower median too.
    let ahead_ms = cluster_ms.saturating_sub(clocks[clocks.len().checked_sub(1)? / 2]);
    (ahead_ms > OFFSET_MS_MAX).then(|| {
        let message = format!(
            "the cluster time stands still at {}, {} s ahead of the nodes' clocks: nothing expires, limits on uses free no allowance, and access keys may fail",
            utc(cluster_ms),
            ahead_ms / 1000
        );
        Problem::failure(Code::ClockWrong, "", message, STANDSTILL_ADVICE)
    })
}

pub(super) fn check_clocks(status: &StatusResponse, time_ms: &RangeInclusive<u64>) -> Vec<Problem> {
    let mut problems = Vec::from_iter(find_standstill(status));
    for node @ NodeStatus { id, clock_held_ms, .. } in &status.nodes {
        let offset = describe_clock_offset(node, time_ms);
        if *clock_held_ms > OFFSET_MS_MAX {
            let message = format!(
                "the clock of {id} has jumped ahead, and the node holds its time {} s back; that clock {}",
                clock_held_ms / 1000,
                offset.as_deref().unwrap_or("agrees with this machine's clock")
            );
            problems.push(Problem::warning(Code::ClockWrong, id, message, HELD_ADVICE));
        } else if let Some(offset) = offset {
            let message = format!("the clock of {id} {offset}");
            problems.push(Problem::warning(Code::ClockWrong, id, message, OFFSET_ADVICE));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use conclave_input::time::DAY_MS;

    use super::super::problem::Severity::{self, Failure, Warning};
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    /// The problems of three healthy voters, after `change` to the first `count` of them.
    fn problems_after(count: usize, change: fn(&mut NodeStatus)) -> Vec<Problem> {
        let mut nodes = ["n1", "n2", "n3"].map(|id| NodeStatus {
            id: id.to_owned(),
            role: "voter".to_owned(),
            has_quorum: true,
            clock_ms: NOW_MS,
            cluster_time_ms: NOW_MS,
            ..NodeStatus::default()
        });
        nodes.iter_mut().take(count).for_each(change);
        let status = StatusResponse { nodes: nodes.to_vec(), ..StatusResponse::default() };
        check_clocks(&status, &(NOW_MS..=NOW_MS))
    }

    fn summarize(problems: &[Problem]) -> Vec<(&str, Severity)> {
        problems.iter().map(|problem| (problem.subject.as_str(), problem.severity)).collect()
    }

    #[test]
    fn a_cluster_time_ahead_of_most_clocks_is_a_failure() {
        let frozen = problems_after(3, |node| node.cluster_time_ms += DAY_MS);
        assert_eq!(summarize(&frozen), [("", Failure)]);
        let one_slow = problems_after(1, |node| node.clock_ms -= DAY_MS);
        assert_eq!(summarize(&one_slow), [("n1", Warning)]);
        let two_slow = problems_after(2, |node| node.clock_ms -= DAY_MS);
        assert_eq!(summarize(&two_slow), [("", Failure), ("n1", Warning), ("n2", Warning)]);
    }

    #[test]
    fn idle_older_and_silent_nodes_are_no_problem() {
        assert_eq!(problems_after(3, |node| node.cluster_time_ms -= 60_000), []);
        assert_eq!(problems_after(3, |node| node.cluster_time_ms = 0), []);
        assert_eq!(problems_after(3, |node| node.clock_ms = 0), []);
    }

    /// This machine may have the same time source as the nodes.
    #[test]
    fn a_held_clock_is_reported_even_if_this_machine_agrees_with_it() {
        let held = problems_after(1, |node| node.clock_held_ms = DAY_MS);
        assert_eq!(summarize(&held), [("n1", Warning)]);
        assert!(held[0].message.contains("86400 s back; that clock agrees"), "{held:?}");
        assert!(held[0].next_step.contains("a rolling restart accepts the clocks"), "{held:?}");
    }
}
