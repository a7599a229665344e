//! The conditions that every change of the membership waits for or checks, and the refusals.

use std::time::{Duration, Instant};

use conclave_planted_bugs::Bug;
use conclave_proto::store::Guard;
use conclave_store::{GuardDigest, MAX_GUARDS_PER_TXN, RecordId, View};
use openraft::errors::{ClientWriteError, Fatal, PreconditionFailed, RaftError};
use openraft::raft::Precondition;
use tonic::Status;

use crate::core::{Core, RaftMetrics};
use crate::types::{RaftId, Types};

/// How long a new voter may take to catch up with the log at the request. Later entries do not count:
/// a busy leader has a round trip's entries in flight, so a distant node would never catch up.
const VOTER_DELAY_MAX: Duration = Duration::from_secs(2);
/// How long a membership change waits until the whole log is applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const POLL: Duration = Duration::from_millis(20);

/// Why the leader did not change the membership.
#[derive(Debug)]
pub(super) enum MembershipChangeError {
    NotLeader(RaftId),
    Refused(String),
    /// A guarded record or the log has changed, or the request is too old. The request had no
    /// effect.
    Conflict,
    /// The change may be in the log, and a later leader may commit the change.
    Interrupted(String),
}

pub(super) fn refused<T>(reason: impl Into<String>) -> Result<T, MembershipChangeError> {
    Err(MembershipChangeError::Refused(reason.into()))
}

pub(super) fn caller_removed(status: Status) -> MembershipChangeError {
    MembershipChangeError::Refused(status.message().to_owned())
}

impl Core {
    pub(super) fn guards_hold(&self, guards: &[(RecordId, Option<GuardDigest>)]) -> bool {
        let view = self.applied.view();
        guards.iter().all(|(record, digest)| view.guard(record) == *digest)
    }

    /// Waits until this leader may change the membership, no change is under way, and `is_ready`
    /// holds.
    pub(super) async fn wait_until_stable(
        &self,
        is_ready: impl Fn(&RaftMetrics) -> bool,
    ) -> Result<(RaftMetrics, Preconditions), MembershipChangeError> {
        let deadline = Instant::now() + APPLY_TIMEOUT;
        loop {
            let metrics = self.leader_metrics()?;
            if let Some(preconditions) = change_preconditions(&metrics)
                && is_membership_stable(&metrics)
                && is_ready(&metrics)
            {
                return Ok((metrics, preconditions));
            }
            if Instant::now() >= deadline {
                return refused("the log could not be applied in time; try again");
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns one of `ids` that does not catch up with the present log within `VOTER_DELAY_MAX`.
    pub(super) async fn find_straggler(
        &self,
        ids: &[RaftId],
    ) -> Result<Option<RaftId>, MembershipChangeError> {
        let delay_max = if Bug::DistantVoterRefused.is_active() { POLL } else { VOTER_DELAY_MAX };
        let deadline = Instant::now() + delay_max;
        let last_index = self.leader_metrics()?.last_log_index.unwrap_or(0);
        let required = last_index.saturating_sub(self.config.voter_lag_max);
        loop {
            let metrics = self.leader_metrics()?;
            let straggler = ids.iter().copied().find(|id| !has_stored(&metrics, *id, required));
            if straggler.is_none() || Instant::now() >= deadline {
                return Ok(straggler);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    pub(super) fn leader_metrics(&self) -> Result<RaftMetrics, MembershipChangeError> {
        let metrics = self.metrics();
        match metrics.state.is_leader() {
            true => Ok(metrics),
            false => Err(MembershipChangeError::NotLeader(metrics.current_leader.unwrap_or(0))),
        }
    }
}

pub(super) type Guards = Vec<(RecordId, Option<GuardDigest>)>;

/// What openraft checks just before it appends a membership entry.
pub(super) struct Preconditions {
    pub(super) same_leader: Precondition<Types>,
    pub(super) same_membership: Precondition<Types>,
}

impl Preconditions {
    pub(super) fn both(self) -> [Precondition<Types>; 2] {
        [self.same_leader, self.same_membership]
    }
}

/// Binds a membership change to the term and the membership in `metrics`. `None` until the leader
/// has committed an entry of its own term.
///
/// An earlier leader may hold an uncommitted configuration whose majority does not overlap with the
/// majority of the next configuration. Only a committed entry of a later term keeps such a leader
/// from winning again (Ongaro, "bug in single-server membership changes", raft-dev, 2015).
pub(super) fn change_preconditions(metrics: &RaftMetrics) -> Option<Preconditions> {
    let committed_leader_id = metrics.local_committed?.leader_id;
    let last_membership_log_id = *metrics.membership_config.log_id();
    (metrics.state.is_leader() && committed_leader_id == metrics.vote.leader_id).then_some(
        Preconditions {
            same_leader: Precondition::CommittedLeaderId { committed_leader_id },
            same_membership: Precondition::LastMembershipLogId { last_membership_log_id },
        },
    )
}

pub(super) fn parse_guards(wire: &[Guard]) -> Result<Guards, MembershipChangeError> {
    if wire.len() > MAX_GUARDS_PER_TXN {
        return refused(format!("at most {MAX_GUARDS_PER_TXN} records can be guarded"));
    }
    let mut guards = Vec::with_capacity(wire.len());
    for guard in wire {
        let digest = match guard.digest.as_slice() {
            [] => Ok(None),
            digest => GuardDigest::parse(digest).map(Some),
        };
        let (Ok(record), Ok(digest), None) =
            (RecordId::parse(&guard.record), digest, &guard.condition)
        else {
            return refused("a guard has an invalid record id or digest");
        };
        guards.push((record, digest));
    }
    Ok(guards)
}

/// Whether no change of Raft's configuration is under way.
pub(crate) fn is_membership_stable(metrics: &RaftMetrics) -> bool {
    let effective = &metrics.membership_config;
    effective.get_joint_config().len() == 1
        && effective.log_id() == metrics.committed_membership_config.log_id()
}

fn has_stored(metrics: &RaftMetrics, id: RaftId, index: u64) -> bool {
    let matched = metrics.replication.as_ref().and_then(|matched| *matched.get(&id)?);
    id == metrics.id || matched.is_some_and(|matched| matched.index >= index)
}

pub(super) fn from_raft_error(
    error: RaftError<Types, ClientWriteError<Types>>,
) -> MembershipChangeError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            MembershipChangeError::NotLeader(forward.leader_id.unwrap_or(0))
        }
        RaftError::APIError(ClientWriteError::PreconditionFailed(
            PreconditionFailed::LastLogIdMismatch { .. }
            | PreconditionFailed::LastMembershipLogIdMismatch { .. },
        )) => MembershipChangeError::Conflict,
        RaftError::Fatal(Fatal::Stopped) => {
            MembershipChangeError::Refused("this node is stopping".into())
        }
        error => MembershipChangeError::Refused(error.to_string()),
    }
}
