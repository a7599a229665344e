//! The metrics of a domain with two sites.

use prometheus_client::registry::Registry;

use crate::hosted::HostedDomain;
use crate::monitoring::families::{Labels, durations, label};

pub(super) fn register_standby(registry: &mut Registry, hosted: &HostedDomain) {
    let followers = hosted.replica.followers().into_iter();
    let lags = followers.map(|follower| (label("peer", follower.name), follower.lag));
    durations(registry, "peer_lag_seconds", "The age of a follower's oldest missing entry", lags);
    // The alert on the lag recognizes the goal `standby` by this series.
    let fenced = hosted.replica.fence().map(|fence| fence.age);
    let fenced = fenced.or_else(|| hosted.needs_fence().then(Default::default));
    let help = "How long this node has been fenced";
    durations(registry, "fenced_seconds", help, fenced.map(|age| (Labels::new(), age)));
}
