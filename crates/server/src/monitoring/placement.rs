//! The metrics of the survival goal.

use prometheus_client::registry::Registry;

use crate::hosted::HostedDomain;
use crate::hosted::records::OrOmit;
use crate::monitoring::families::{gauges, label};

pub(super) fn register_placement(registry: &mut Registry, hosted: &HostedDomain) {
    let placement = hosted.placement_status().or_omit().filter(|it| !it.survive.is_empty());
    let goal = placement.map(|it| (label("goal", it.survive), it.goal_met));
    gauges(registry, "survival_goal_met_bool", "1 if the members meet the survival goal", goal);
}
