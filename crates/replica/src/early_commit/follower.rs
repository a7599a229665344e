//! Commits the entries for which this node's disk completes a majority.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_planted_bugs::Bug;
use conclave_proto::peer::WatchLeaderRequest;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use tonic::Status;

use crate::codec::log_id_from_proto;
use crate::core::Core;
use crate::types::{Command, Entry, LogId, Vote};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
struct Notice {
    durable_elsewhere: LogId,
    expires: Instant,
}

/// Follows the notices of each leader in turn. Runs until Raft stops.
pub(crate) async fn commit_early(core: Arc<Core>) {
    let mut reconnects = core.peers.watch_reconnects();
    while !core.is_stopped() {
        core.readiness.wait_until_participating().await;
        let vote = core.raft.server_metrics().borrow_watched().vote;
        let follow = async {
            if vote.committed
                && vote.leader_id.node_id != core.own_id()
                && let Err(status) = follow_notices(&core, vote).await
            {
                tracing::debug!(%status, "no notices of durable entries from the leader, trying again");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        };
        tokio::select! {
            () = follow => {}
            () = core.wait_for_vote_change(vote) => {}
            _ = reconnects.changed() => {}
        }
    }
}

async fn follow_notices(core: &Core, vote: Vote) -> Result<(), Status> {
    let leader = vote.leader_id.node_id;
    let node = core.node(leader).ok_or_else(|| Status::not_found("the leader is not a member"))?;
    let request = WatchLeaderRequest { durable_for: core.own_id() };
    let mut responses = core.peers.client(leader, &node)?.watch_leader(request).await?.into_inner();
    let mut applied = core.applied.watch();
    let mut notice = None::<Notice>;
    loop {
        let synced = core.log_backlog.next_write();
        let applied_index = *applied.borrow_and_update();
        notice = notice
            .filter(|it| Instant::now() < it.expires && applied_index < it.durable_elsewhere.index);
        if let Some(notice) = notice {
            commit(core, vote, notice.durable_elsewhere).await?;
        }
        tokio::select! {
            response = responses.message() => {
                // A leader of version 0.5 names no term, and may count the copies of a later one.
                let response = response?.filter(|it| it.term == vote.leader_id.term);
                // A still older leader sends its usual reports instead.
                let Some(last) = response.and_then(|it| it.durable_elsewhere) else { return Ok(()) };
                let expires = Instant::now() + Duration::from_millis(core.config.election_min_ms / 2);
                notice = Some(Notice { durable_elsewhere: log_id_from_proto(&last), expires });
            }
            () = synced, if notice.is_some() => {}
            _ = applied.changed(), if notice.is_some() => {}
        }
    }
}

async fn commit(core: &Core, vote: Vote, durable_elsewhere: LogId) -> Result<(), Status> {
    // openraft takes the request below for the leader's, and renews the lease.
    if !core.readiness.may_vote() || !core.leader_monitor.has_live_leader(Instant::now()) {
        return Ok(());
    }
    let may_commit = |entry: &Entry| {
        let is_of_this_term = entry.log_id.leader_id == vote.leader_id;
        (is_of_this_term || Bug::EarlierTermCounted.is_active())
            // The same node may lead a later term by now, with another log.
            && entry.log_id.leader_id == durable_elsewhere.leader_id
            && entry.log_id.index <= durable_elsewhere.index
            && entry.payload.membership.is_none()
            && entry.payload.command.as_ref().is_some_and(Command::has_only_uses)
    };
    let Some(last) = core.log_tail.durable_while(vote, may_commit) else { return Ok(()) };
    let request = AppendEntriesRequest {
        vote,
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: Some(last),
    };
    let result = core.raft.append_entries(request).await;
    if result.map_err(|error| Status::unavailable(error.to_string()))?.is_ok() {
        core.counters.early_commits.increment();
    }
    Ok(())
}
