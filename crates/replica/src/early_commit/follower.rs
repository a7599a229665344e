//! Commits the entries for which this node's disk completes a majority.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_proto::peer::{WatchLeaderRequest, WatchLeaderResponse};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use tonic::Status;

use super::rules::Notice;
use crate::codec::log_id_from_proto;
use crate::core::Core;
use crate::types::{Command, Entry, Vote};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
struct FreshNotice {
    notice: Notice,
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
    let mut fresh = None::<FreshNotice>;
    loop {
        let synced = core.log_backlog.next_write();
        let applied_index = *applied.borrow_and_update();
        fresh = fresh.filter(|FreshNotice { notice, expires }| {
            Instant::now() < *expires && applied_index < notice.durable_elsewhere.index
        });
        if let Some(fresh) = fresh {
            commit(core, vote, fresh.notice).await?;
        }
        tokio::select! {
            response = responses.message() => {
                let notice = response?.and_then(parse_notice);
                let Some(notice) = notice.filter(|it| it.is_from(vote.leader_id)) else { return Ok(()) };
                let expires = Instant::now() + Duration::from_millis(core.config.election_min_ms / 2);
                fresh = Some(FreshNotice { notice, expires });
            }
            () = synced, if fresh.is_some() => {}
            _ = applied.changed(), if fresh.is_some() => {}
        }
    }
}

/// `None` for the usual report, which a leader older than 0.5 sends instead.
fn parse_notice(response: WatchLeaderResponse) -> Option<Notice> {
    let durable_elsewhere = log_id_from_proto(&response.durable_elsewhere?);
    Some(Notice { term: response.term, durable_elsewhere })
}

async fn commit(core: &Core, vote: Vote, notice: Notice) -> Result<(), Status> {
    // openraft takes the request below for the leader's, and renews the lease.
    if !core.readiness.may_vote() || !core.leader_monitor.has_live_leader(Instant::now()) {
        return Ok(());
    }
    let may_commit = |Entry { log_id, payload }: &Entry| {
        let has_only_uses = payload.membership.is_none()
            && payload.command.as_ref().is_some_and(Command::has_only_uses);
        notice.may_commit(vote.leader_id, *log_id, has_only_uses)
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
