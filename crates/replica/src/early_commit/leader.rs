//! Tells a follower what the other voters have made durable.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_planted_bugs::Bug;
use conclave_proto::peer::WatchLeaderResponse;
use futures::Stream;
use futures::stream::unfold;
use openraft::async_runtime::WatchReceiver;
use tonic::Status;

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
            term: next.leader_id.term,
            durable_elsewhere: Some(log_id_to_proto(&next)),
            ..Default::default()
        };
        Some((Ok(notice), (core, caller, Some(next))))
    })
}

async fn next_notice(
    core: &Core,
    follower: RaftId,
    caller: Option<&PeerCaller>,
    sent: Option<LogId>,
) -> Option<LogId> {
    let round_trips = core.peers.round_trips_to(&core.node(follower)?);
    let mut metrics = core.raft.metrics();
    while core.leader_id() == core.own_id() && core.readiness.may_vote() && check(caller).is_ok() {
        // Between near nodes, the notices would cost more time than they save.
        if !round_trips.is_distant(Instant::now()) {
            tokio::time::sleep(Duration::from_millis(core.config.heartbeat_ms)).await;
            continue;
        }
        let next = durable_elsewhere(&metrics.borrow_watched(), follower);
        if next > sent {
            return next;
        }
        metrics.changed().await.ok()?;
    }
    None
}

/// The last uncommitted entry that has a majority once `follower` syncs it. The metrics are of a
/// single moment, and count an entry for a voter only after its sync under the present vote.
///
/// The entry must be of that vote too: a later leader may replace an older entry, although a
/// majority has it (Raft paper, figure 8).
fn durable_elsewhere(metrics: &RaftMetrics, follower: RaftId) -> Option<LogId> {
    let voters = metrics.membership_config.get_joint_config().first()?;
    if !is_membership_stable(metrics) || !voters.contains(&follower) {
        return None;
    }
    let matched = metrics.replication.as_ref()?;
    let synced_by = |id: &RaftId| match *id == metrics.id && Bug::LeaderCountedUnsynced.is_active()
    {
        true => Some(LogId::new(metrics.vote.leader_id, metrics.last_log_index?)),
        false => *matched.get(id)?,
    };
    let mut others: Vec<_> = voters.iter().filter(|id| **id != follower).map(synced_by).collect();
    others.sort_unstable();
    let needed = voters.len() / 2;
    let last = (*others.get(others.len() - needed)?)?;
    let is_of_this_term = last.leader_id == metrics.vote.leader_id;
    (is_of_this_term && Some(last) > metrics.local_committed).then_some(last)
}
