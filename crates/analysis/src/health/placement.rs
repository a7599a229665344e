//! Whether the voters are spread well enough over zones and regions.

use conclave_proto::record::Member;
use conclave_proto::v1::StatusResponse;
use conclave_seal::membership::describe_fatal_zones;

use super::code::Code;
use super::problem::Problem;

/// A smaller domain cannot survive the loss of a node, wherever its nodes are.
const VOTERS_MIN: usize = 3;

pub(super) fn check_placement(status: &StatusResponse) -> Option<Problem> {
    if let Some(placement) = status.placement.as_ref().filter(|it| !it.survive.is_empty()) {
        let message = format!("the goal {} is not met. {}", placement.survive, placement.summary);
        let problem = Problem::failure(Code::GoalNotMet, "", message, &placement.advice);
        return (!placement.goal_met).then_some(problem);
    }
    let voters = status.nodes.iter().filter(|node| node.is_voter()).map(|node| Member {
        region: node.region.clone(),
        zone: node.zone.clone(),
        ..Member::default()
    });
    let voters: Vec<Member> = voters.collect();
    let fatal = describe_fatal_zones(&voters, 0).filter(|_| voters.len() >= VOTERS_MIN)?;
    let next = "spread the voters over three zones. If they are, correct `zone` in each configuration, restart each node, and run `conclave domain set`";
    Some(Problem::warning(Code::ZoneLossStopsDomain, "", format!("no goal is set. {fatal}"), next))
}
