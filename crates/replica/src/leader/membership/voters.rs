//! Changes the voters, and ends a joint configuration that an earlier leader left behind.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use conclave_proto::peer::{
    ChangeMembersRequest, ChangeMembersResponse, NotLeader, change_members_response,
};
use conclave_proto::store::{MemberChange, command};
use openraft::LogIdOptionExt;
use openraft::entry::RaftPayload;
use openraft::raft::{ChangeMembershipOutcome, ChangeMembershipRequest, Precondition};
use tokio::sync::{OwnedMutexGuard, OwnedRwLockWriteGuard};

use super::checks::{
    Guards, MembershipChangeError, VOTER_LAG_MAX, caller_removed, change_preconditions,
    from_raft_error, is_membership_stable, lag, parse_guards, refused,
};
use crate::codec::NODES_MAX;
use crate::core::{Core, RaftMetrics};
use crate::leader::error::MembershipError;
use crate::leader::write::WriteError;
use crate::network::{PeerCaller, check};
use crate::types::{Payload, RaftId, Types};

/// The age at which a request to change the voters is refused, so that a request that was held back
/// cannot take effect much later. Covers the network and the wait until the log is applied.
const REQUEST_AGE_MS_MAX: u64 = 15_000;

impl Core {
    pub(crate) async fn handle_change_members(
        self: &Arc<Self>,
        request: ChangeMembersRequest,
        caller: Option<PeerCaller>,
    ) -> ChangeMembersResponse {
        use change_members_response::Result;
        let changed = self.change_members(request, caller).await;
        let conflict = matches!(changed, Err(MembershipChangeError::Conflict));
        let result = match changed {
            Ok(log_index) => Result::LogIndex(log_index),
            Err(MembershipChangeError::NotLeader(leader)) => {
                Result::NotLeader(NotLeader { leader })
            }
            Err(MembershipChangeError::Refused(reason)) => Result::Refused(reason),
            Err(MembershipChangeError::Conflict) => {
                Result::Refused(MembershipError::Conflict.to_string())
            }
            Err(MembershipChangeError::Interrupted(reason)) => Result::OutcomeUnknown(reason),
        };
        ChangeMembersResponse { result: Some(result), conflict }
    }

    async fn change_members(
        self: &Arc<Self>,
        request: ChangeMembersRequest,
        caller: Option<PeerCaller>,
    ) -> Result<u64, MembershipChangeError> {
        let change = VoterChange::parse(request)?;
        let exclusive = self.membership_lock.clone().lock_owned().await;
        self.check_voters(&self.leader_metrics()?, &change)?;
        // From here on, no other command enters the log.
        let gate = self.gate.clone().write_owned().await;
        let is_applied = |metrics: &RaftMetrics| {
            self.applied.read(|content| content.last_applied.index()) >= metrics.last_log_index
        };
        let (metrics, preconditions) = self.wait_until_stable(is_applied).await?;
        check(caller.as_ref()).map_err(caller_removed)?;
        self.check_voters(&metrics, &change)?;
        // A cancelled write has released the gate, but may still be in openraft's queue, and could
        // change a guarded record. So openraft must refuse the change if the log has grown.
        let last_log_id = self.applied.read(|content| content.last_applied);
        let preconditions =
            preconditions.into_iter().chain([Precondition::LastLogId { last_log_id }]);
        let now_ms = self.clock.now_ms().unwrap_or_else(|| self.clock.own_ms());
        let is_late = now_ms.saturating_sub(change.sent_ms) > REQUEST_AGE_MS_MAX;
        if is_late || !self.guards_hold(&change.guards) {
            return Err(MembershipChangeError::Conflict);
        }
        let removes = metrics.membership_config.voter_ids().any(|id| !change.voters.contains(&id));
        let command =
            self.timestamp_command(command::Op::MemberChange(change.change)).map_err(|error| {
                match error {
                    WriteError::NotLeader(leader) => MembershipChangeError::NotLeader(leader),
                    WriteError::Unavailable(reason) => MembershipChangeError::Refused(reason),
                }
            })?;
        let (with_records, blank) = (Payload::normal(command), Payload::blank());
        let (joint, last) = if removes { (with_records, blank) } else { (blank, with_records) };
        let request = ChangeMembershipRequest::new(change.voters, false)
            .with_payload(joint, last)
            .with_preconditions(preconditions);
        let outcome = self.commit_change(request, exclusive, gate).await?;
        if removes {
            self.drop_learners().await;
        }
        let records_in = if removes { outcome.joint.as_ref() } else { None };
        Ok(records_in.unwrap_or(&outcome.uniform).log_id.index)
    }

    /// Runs the change in a separate task, so that a cancelled request cannot release the locks
    /// halfway.
    async fn commit_change(
        self: &Arc<Self>,
        request: ChangeMembershipRequest<Types>,
        exclusive: OwnedMutexGuard<()>,
        gate: OwnedRwLockWriteGuard<()>,
    ) -> Result<ChangeMembershipOutcome<Types>, MembershipChangeError> {
        let core = self.clone();
        let change = tokio::spawn(async move {
            let outcome = core.raft.change_membership_with_payload(request).await;
            drop((exclusive, gate));
            outcome
        });
        match change.await {
            Ok(Ok(outcome)) => Ok(outcome),
            Ok(Err(error)) => match from_raft_error(error) {
                MembershipChangeError::Conflict => Err(MembershipChangeError::Conflict),
                // openraft gives the same errors before and after it has appended the joint entry.
                MembershipChangeError::Refused(reason) => {
                    Err(MembershipChangeError::Interrupted(reason))
                }
                _ => Err(MembershipChangeError::Interrupted("the leader has changed".to_owned())),
            },
            Err(error) => Err(MembershipChangeError::Interrupted(error.to_string())),
        }
    }

    /// Checks that the new voters include this leader, have caught up, and have a live majority.
    fn check_voters(
        &self,
        metrics: &RaftMetrics,
        change: &VoterChange,
    ) -> Result<(), MembershipChangeError> {
        if !is_membership_stable(metrics) {
            return refused("another membership change is under way; try again");
        }
        let membership = metrics.membership_config.membership();
        let current: BTreeSet<RaftId> = membership.voter_ids().collect();
        if current == change.voters {
            return refused("the requested nodes are already the voters");
        }
        if !change.voters.contains(&self.own_id()) {
            return refused("the leader cannot remove itself; try again");
        }
        for id in change.voters.difference(&current) {
            if membership.get_node(id).is_none() {
                return refused(format!("Raft id {id} is not a learner; add the node first"));
            }
            let lag = lag(metrics, *id).unwrap_or(u64::MAX);
            if lag > VOTER_LAG_MAX {
                return refused(format!("Raft id {id} has not caught up; wait and try again"));
            }
        }
        let now = Instant::now();
        let responds =
            |id: &&RaftId| **id == self.own_id() || self.clock.has_fresh_sample(**id, now);
        let responding = change.voters.iter().filter(responds).count();
        if responding * 2 <= change.voters.len() {
            return refused("a majority of the new voters does not answer");
        }
        Ok(())
    }

    /// Ends a joint configuration that an earlier leader left behind. The periodic task calls this.
    ///
    /// A removal is completed, because its records are in the log already. A pure admission is
    /// rolled back, because its records were lost with the final entry. The new nodes then stay
    /// learners, and the change can be requested again.
    pub(crate) async fn finish_joint(&self) {
        let Ok(exclusive) = self.membership_lock.try_lock() else { return };
        let metrics = self.metrics();
        let Some(preconditions) = change_preconditions(&metrics) else { return };
        let membership = metrics.membership_config;
        let (Some(old), Some(new)) =
            (membership.get_joint_config().first(), membership.get_joint_config().get(1))
        else {
            return;
        };
        let roll_back = new.is_superset(old);
        let voters = if roll_back { old.clone() } else { new.clone() };
        tracing::info!(
            ?voters,
            roll_back,
            "resolving a membership change that an earlier leader left unfinished"
        );
        let request =
            ChangeMembershipRequest::new(voters, roll_back).with_preconditions(preconditions);
        if let Err(error) = self.raft.change_membership_with_payload(request).await {
            tracing::warn!(%error, "cannot leave the joint configuration yet, trying again");
        } else if !roll_back {
            drop(exclusive);
            self.drop_learners().await;
        }
    }
}

/// Whether the request passes the parser. For fuzzing.
pub(crate) fn is_well_formed(request: ChangeMembersRequest) -> bool {
    VoterChange::parse(request).is_ok()
}

/// A checked `ChangeMembersRequest`.
struct VoterChange {
    voters: BTreeSet<RaftId>,
    /// The record writes and the audit entry that accompany the new voters.
    change: MemberChange,
    guards: Guards,
    /// The cluster time at which the requester sent the request.
    sent_ms: u64,
}

impl VoterChange {
    fn parse(request: ChangeMembersRequest) -> Result<Self, MembershipChangeError> {
        let voters: BTreeSet<RaftId> = request.voters.iter().copied().collect();
        if voters.is_empty() || voters.len() > NODES_MAX || voters.contains(&0) {
            return refused("the new voters must be 1 to 64 Raft ids other than 0");
        }
        let Some(change) = request.change else { return refused("the public records are missing") };
        let guards = parse_guards(&request.guards)?;
        Ok(Self { voters, change, guards, sent_ms: request.sent_ms })
    }
}
