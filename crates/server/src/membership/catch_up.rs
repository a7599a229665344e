//! Waits until an admitted node has copied the log as a learner.
//!
//! The wait holds the admin lock, so it must not outlast its purpose. It ends early if the node
//! makes no progress, or if an operator removes the node, here or at another member. The admission
//! stays after a failure, and the same command resumes it.

use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, precondition, unavailable};
use conclave_proto::peer::{NodeStatusRequest, NodeStatusResponse};
use conclave_proto::record::Member;
use conclave_replica::{MembershipError, PeerNode};
use conclave_store::{Kind, RecordId, View};
use conclave_transport::call;
use tokio::time::sleep;
use tracing::info;

use crate::admin::procedure::AdminProcedure;
use crate::execute::commit::read_barrier;
use crate::hosted::HostedDomain;
use crate::peer::dialer::RequiredProof;

/// How long a learner may take to copy the records and the audit log.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a learner may show no progress. Covers an election and several lost status calls.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Longer than for other status calls, because the copy may saturate the learner's link.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Makes an admitted node a learner, and waits until the node has the log.
pub(super) async fn catch_up(
    procedure: &AdminProcedure<'_>,
    joiner: &Member,
) -> Result<(), RequestError> {
    tokio::select! {
        added = add_learner(procedure.hosted, joiner) => added?,
        removed = watch_for_removal(procedure, joiner) => removed?,
        stalled = watch_progress(procedure, joiner) => stalled?,
    }
    info!(name = joiner.name, "caught up");
    Ok(())
}

async fn add_learner(hosted: &HostedDomain, joiner: &Member) -> Result<(), RequestError> {
    let Member { name, peer, raft_id, .. } = joiner;
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    loop {
        // Read the guards first. The leader then refuses if the check below is out of date.
        let records = [Kind::Members, Kind::Admissions].map(RecordId::singleton);
        let guards = records.map(|id| (id, hosted.replica.view().guard(&id))).into();
        check_admitted(hosted, joiner)?;
        let node = PeerNode { name: name.clone(), peer: peer.clone() };
        match hosted.replica.add_learner(*raft_id, node, &guards, deadline).await {
            Ok(_) => return Ok(()),
            Err(MembershipError::Conflict) => read_barrier(hosted, deadline).await?,
            Err(error) => return Err(unavailable(format!("{name} does not catch up: {error}"))),
        }
    }
}

fn check_admitted(hosted: &HostedDomain, joiner: &Member) -> Result<(), RequestError> {
    let Member { name, enrolment_key, .. } = joiner;
    // Read the admissions first: a concurrent attempt may move the node from there to the roster.
    let admissions = hosted.admissions()?;
    let roster = hosted.roster()?;
    let mut replicas = roster.replicas(&admissions);
    match replicas.any(|(it, _)| it.name == *name && it.enrolment_key == *enrolment_key) {
        true => Ok(()),
        false => Err(precondition(format!("{name} was removed during its catch-up"))),
    }
}

/// Fails once the node is removed, or its removal waits for the admin lock. Never succeeds.
async fn watch_for_removal(
    procedure: &AdminProcedure<'_>,
    joiner: &Member,
) -> Result<(), RequestError> {
    let name = &joiner.name;
    while !procedure.node.membership.is_removal_waiting(name) {
        check_admitted(procedure.hosted, joiner)?;
        sleep(REMOVAL_POLL_INTERVAL).await;
    }
    Err(precondition(format!("`conclave node remove {name}` has cancelled its catch-up")))
}

/// Fails once the node has stalled. Never succeeds. Asks the node itself, because the leader sees
/// no progress until a whole snapshot is installed.
async fn watch_progress(
    procedure: &AdminProcedure<'_>,
    joiner: &Member,
) -> Result<(), RequestError> {
    let mut progress = LearnerProgress::new(Instant::now());
    while !progress.is_stalled(Instant::now()) {
        sleep(PROBE_INTERVAL).await;
        let Ok(mut client) = procedure.client(joiner, RequiredProof::Open) else { continue };
        let request =
            NodeStatusRequest { requester: procedure.hosted.raft_id().0, is_survey: false };
        if let Ok(status) = call(PROBE_TIMEOUT, client.node_status(request)).await {
            progress.record(&status, Instant::now());
        }
    }
    let (name, seconds) = (&joiner.name, STALL_TIMEOUT.as_secs());
    Err(unavailable(format!(
        "{name} does not catch up: it has shown no progress for {seconds} s. Check its log and its connection to the leader, and repeat the command. To give it up, run `conclave node remove {name}`"
    )))
}

/// The furthest that a learner has come, and when it last advanced.
struct LearnerProgress {
    last_log_index: u64,
    applied_index: u64,
    advanced: Instant,
}

impl LearnerProgress {
    fn new(now: Instant) -> Self {
        Self { last_log_index: 0, applied_index: 0, advanced: now }
    }

    fn record(&mut self, status: &NodeStatusResponse, now: Instant) {
        // The transfer of a snapshot has its own timeouts. A node of 0.5 does not report one.
        let may_be_receiving = status.is_receiving_snapshot != Some(false);
        if may_be_receiving
            || status.last_log_index > self.last_log_index
            || status.applied_index > self.applied_index
        {
            self.advanced = now;
        }
        self.last_log_index = self.last_log_index.max(status.last_log_index);
        self.applied_index = self.applied_index.max(status.applied_index);
    }

    fn is_stalled(&self, now: Instant) -> bool {
        now.duration_since(self.advanced) >= STALL_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which the wait gives up on a learner that reports `report(second)`.
    fn stalls_at(report: impl Fn(u64) -> Option<NodeStatusResponse>) -> Option<u64> {
        let began = Instant::now();
        let mut progress = LearnerProgress::new(began);
        (0..CATCH_UP_TIMEOUT.as_secs()).find(|&second| {
            let now = began + Duration::from_secs(second);
            if let Some(status) = report(second) {
                progress.record(&status, now);
            }
            progress.is_stalled(now)
        })
    }

    fn status(last_log_index: u64, applied_index: u64) -> NodeStatusResponse {
        let is_receiving_snapshot = Some(false);
        NodeStatusResponse {
            last_log_index,
            applied_index,
            is_receiving_snapshot,
            ..Default::default()
        }
    }

    #[test]
    fn a_learner_that_is_silent_or_stands_still_is_given_up() {
        assert_eq!(stalls_at(|_| None), Some(30));
        assert_eq!(stalls_at(|second| (second <= 100).then(|| status(second, 0))), Some(130));
        assert_eq!(stalls_at(|second| Some(status(second.min(100), 0))), Some(130));
        assert_eq!(stalls_at(|second| Some(status(second % 2, 0))), Some(31));
    }

    #[test]
    fn a_slow_learner_is_not_given_up() {
        assert_eq!(stalls_at(|second| Some(status(second / 29, 0))), None);
        assert_eq!(stalls_at(|second| Some(status(1_000, second / 29))), None);
        for is_receiving_snapshot in [Some(true), None] {
            let report = |_| Some(NodeStatusResponse { is_receiving_snapshot, ..status(0, 0) });
            assert_eq!(stalls_at(report), None);
        }
    }
}
