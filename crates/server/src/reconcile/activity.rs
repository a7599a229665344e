//! Samples the node's counters and its state for the activity in its status.

use std::time::Duration;

use crate::node::activity::{ActivitySample, Leadership};
use crate::node::domain_host::DomainHost;

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn sample_activity(DomainHost { node, hosted }: DomainHost) {
    let status = hosted.replica.status();
    let leader = status.leader.filter(|_| hosted.replica.has_quorum());
    let leader = leader.and_then(|id| status.nodes.get(&id));
    let followers = hosted.replica.followers().into_iter();
    let sample = ActivitySample {
        now_ms: hosted.best_time_ms(),
        totals: node.request_counters.totals(),
        is_open: hosted.is_open(),
        leadership: leader.map(|it| Leadership { term: status.term, leader: it.name.clone() }),
        members: followers.map(|it| (it.name, it.is_responsive)).collect(),
    };
    node.activity.lock().record(&node.name, sample);
}
