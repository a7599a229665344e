//! Changes the voters, and ends a joint configuration that an earlier leader left behind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use conclave_proto::peer::{
    ChangeMembersRequest, ChangeMembersResponse, NotLeader, change_members_response,
};
use conclave_proto::store::{MemberChange, command};
use openraft::LogIdOptionExt;
use openraft::entry::RaftPayload;
use openraft::raft::Precondition;
use tokio::sync::{OwnedMutexGuard, OwnedRwLockWriteGuard};

use super::checks::{
    Guards, MembershipChangeError, Preconditions, caller_removed, change_preconditions,
    from_raft_error, is_membership_stable, parse_guards, refused,
};
use crate::codec::NODES_MAX;
use crate::core::{Core, RaftMetrics};
use crate::leader::error::MembershipError;
use crate::merger::WriteError;
use crate::network::{PeerCaller, check};
use crate::types::{LogId, Membership, Payload, RaftId};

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
        let joiners = self.check_voters(&self.leader_metrics()?, &change)?;
        if let Some(id) = self.find_straggler(&joiners).await? {
            return refused(format!("Raft id {id} has not caught up; wait and try again"));
        }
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
        let (joint_payload, final_payload) =
            if removes { (with_records, blank) } else { (blank, with_records) };
        let current = metrics.membership_config.membership();
        let old_voters = current.voter_ids().collect();
        let entries = ChangeEntries {
            joint: with_voters(current, vec![old_voters, change.voters.clone()], false)?,
            joint_payload,
            last: with_voters(current, vec![change.voters], false)?,
            final_payload,
            preconditions,
            last_log_id,
        };
        let indexes = self.commit_change(entries, exclusive, gate).await?;
        if !removes {
            return Ok(indexes.last);
        }
        self.drop_learners().await;
        Ok(indexes.joint)
    }

    /// Runs the change in a separate task, so that a cancelled request cannot release the locks
    /// halfway.
    async fn commit_change(
        self: &Arc<Self>,
        entries: ChangeEntries,
        exclusive: OwnedMutexGuard<()>,
        gate: OwnedRwLockWriteGuard<()>,
    ) -> Result<ChangeIndexes, MembershipChangeError> {
        let core = self.clone();
        let change = tokio::spawn(async move {
            let indexes = core.append_entries_of_change(entries).await;
            drop((exclusive, gate));
            indexes
        });
        change.await.map_err(|error| MembershipChangeError::Interrupted(error.to_string()))?
    }

    /// Commits the joint entry, and then the final entry. openraft's `change_membership` would
    /// change a single voter without a joint entry, and so lose the records of a removal.
    async fn append_entries_of_change(
        &self,
        entries: ChangeEntries,
    ) -> Result<ChangeIndexes, MembershipChangeError> {
        let ChangeEntries { joint, joint_payload, last, final_payload, preconditions, last_log_id } =
            entries;
        let Preconditions { same_leader, same_membership } = preconditions;
        let conditions =
            [same_leader.clone(), same_membership, Precondition::LastLogId { last_log_id }];
        let appended = self.raft.append_membership(joint, joint_payload, conditions).await;
        let joint_id = match appended.map_err(from_raft_error) {
            Ok(response) => response.log_id,
            Err(MembershipChangeError::Conflict) => return Err(MembershipChangeError::Conflict),
            // openraft gives the same errors before and after it has appended the entry.
            Err(error) => return Err(interrupted(error)),
        };
        let follows_joint =
            Precondition::LastMembershipLogId { last_membership_log_id: Some(joint_id) };
        let appended =
            self.raft.append_membership(last, final_payload, [same_leader, follows_joint]).await;
        let last_id = appended.map_err(from_raft_error).map_err(interrupted)?.log_id;
        Ok(ChangeIndexes { joint: joint_id.index, last: last_id.index })
    }

    /// Checks that the new voters include this leader, and have a live majority. Returns the
    /// learners among them.
    fn check_voters(
        &self,
        metrics: &RaftMetrics,
        change: &VoterChange,
    ) -> Result<Vec<RaftId>, MembershipChangeError> {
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
        let joiners: Vec<RaftId> = change.voters.difference(&current).copied().collect();
        if let Some(id) = joiners.iter().find(|id| membership.get_node(id).is_none()) {
            return refused(format!("Raft id {id} is not a learner; add the node first"));
        }
        let now = Instant::now();
        let responds =
            |id: &&RaftId| **id == self.own_id() || self.clock.has_fresh_sample(**id, now);
        let responding = change.voters.iter().filter(responds).count();
        if responding * 2 <= change.voters.len() {
            return refused("a majority of the new voters does not answer");
        }
        Ok(joiners)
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
        let resolved = async {
            let last = with_voters(membership.membership(), vec![voters], roll_back)?;
            let appended =
                self.raft.append_membership(last, Payload::blank(), preconditions.both());
            appended.await.map_err(from_raft_error)
        };
        if let Err(error) = resolved.await {
            tracing::warn!(?error, "cannot leave the joint configuration yet, trying again");
        } else if !roll_back {
            drop(exclusive);
            self.drop_learners().await;
        }
    }
}

/// The two log entries of a change of voters.
struct ChangeEntries {
    joint: Membership,
    joint_payload: Payload,
    last: Membership,
    final_payload: Payload,
    preconditions: Preconditions,
    /// The end of the log when the guards were checked.
    last_log_id: Option<LogId>,
}

/// The log indexes of the two entries.
struct ChangeIndexes {
    joint: u64,
    last: u64,
}

/// `current` with other sets of voters. Its learners stay, and its other voters stay as learners
/// only with `keeps_former_voters`.
fn with_voters(
    current: &Membership,
    voter_sets: Vec<BTreeSet<RaftId>>,
    keeps_former_voters: bool,
) -> Result<Membership, MembershipChangeError> {
    let mut nodes: BTreeMap<_, _> = current.nodes().map(|(id, node)| (*id, node.clone())).collect();
    for id in current.voter_ids() {
        if !keeps_former_voters && !voter_sets.iter().any(|voters| voters.contains(&id)) {
            nodes.remove(&id);
        }
    }
    Membership::new(voter_sets, nodes).or_else(|error| refused(error.to_string()))
}

/// The error of a change whose joint entry may be in the log.
fn interrupted(error: MembershipChangeError) -> MembershipChangeError {
    MembershipChangeError::Interrupted(match error {
        MembershipChangeError::Refused(reason) | MembershipChangeError::Interrupted(reason) => {
            reason
        }
        MembershipChangeError::NotLeader(_) | MembershipChangeError::Conflict => {
            "the leader has changed".to_owned()
        }
    })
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
