//! Tells a follower what the other voters have made durable.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_planted_bugs::Bug;
use conclave_proto::peer::WatchLeaderResponse;
use futures::Stream;
use futures::stream::unfold;
use openraft::async_runtime::WatchReceiver;
use tonic::Status;

use super::rules::{LeaderView, Notice, durable_elsewhere};
use crate::codec::log_id_to_proto;
use crate::core::{Core, RaftMetrics};
use crate::leader::is_membership_stable;
use crate::network::{PeerCaller, check};
use crate::types::{LogId, RaftId};

/// Ends when this node no longer leads, or the caller is no longer a member.
pub(crate) fn stream_notices(
    core: Arc<Core>,
    follower: RaftId,
    caller: Option<PeerCaller>,
) -> impl Stream<Item = Result<WatchLeaderResponse, Status>> + Send {
    unfold((core, caller, None), move |(core, caller, sent)| async move {
        let next = next_notice(&core, follower, caller.as_ref(), sent).await?;
        let notice = WatchLeaderResponse {
            term: next.term,
            durable_elsewhere: Some(log_id_to_proto(&next.durable_elsewhere)),
            ..Default::default()
        };
        Some((Ok(notice), (core, caller, Some(next.durable_elsewhere))))
    })
}

async fn next_notice(
    core: &Core,
    follower: RaftId,
    caller: Option<&PeerCaller>,
    sent: Option<LogId>,
) -> Option<Notice> {
    let round_trips = core.peers.round_trips_to(&core.node(follower)?);
    let mut metrics = core.raft.metrics();
    while core.leader_id() == core.own_id() && core.readiness.may_vote() && check(caller).is_ok() {
        // Between near nodes, the notices would cost more time than they save.
        if !round_trips.is_distant(Instant::now()) {
            tokio::time::sleep(Duration::from_millis(core.config.heartbeat_ms)).await;
            continue;
        }
        let next = notice_for(&metrics.borrow_watched(), follower);
        if next.map(|notice| notice.durable_elsewhere) > sent {
            return next;
        }
        metrics.changed().await.ok()?;
    }
    None
}

/// The metrics are of a single moment, and count an entry for a voter only after its sync under the
/// present vote.
fn notice_for(metrics: &RaftMetrics, follower: RaftId) -> Option<Notice> {
    let voters = metrics.membership_config.get_joint_config().first()?;
    let matched = metrics.replication.as_ref()?;
    let leader = metrics.vote.leader_id;
    let synced_by = |id: &RaftId| match *id == metrics.id && Bug::LeaderCountedUnsynced.is_active()
    {
        true => Some(LogId::new(leader, metrics.last_log_index?)),
        false => *matched.get(id)?,
    };
    let synced: Vec<_> = voters.iter().map(|id| (*id, synced_by(id))).collect();
    let view = LeaderView {
        leader,
        synced: &synced,
        is_membership_stable: is_membership_stable(metrics),
        committed: metrics.local_committed,
    };
    durable_elsewhere(&view, follower)
}
