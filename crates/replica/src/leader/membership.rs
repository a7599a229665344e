//! Membership changes on the leader: new learners, new voters, and leftover joint configurations.
//!
//! A new node first becomes a learner and catches up (`add_learner`). A change of voters
//! (`change_members`) then takes two log entries: the joint configuration and the final
//! configuration. The replicated records that describe the members must change together with the
//! voters, so one of the two entries also carries the writes to these records:
//!
//! - A change that removes a voter uses the joint entry, because the removal takes effect there.
//! - A change that only adds voters (an *admission*) uses the final entry.
//!
//! The request has *guards*: the expected digests of the records on which the requester based the
//! change. Apply cannot undo a membership entry, and checks no guards for it. So the leader:
//!
//! 1. takes the write lock of `Core::gate`, which keeps all other commands out of the log;
//! 2. waits until its whole log is applied;
//! 3. checks the guards and the new voters;
//! 4. commits both entries, and releases the lock.
//!
//! If the leader fails between the two entries, the next leader runs `finish_joint`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_proto::peer::{
    AddLearnerRequest, AddLearnerResponse, ChangeMembersRequest, ChangeMembersResponse, NotLeader,
    add_learner_response, change_members_response,
};
use conclave_proto::store::{Guard, MemberChange, command};
use conclave_store::{GuardDigest, MAX_GUARDS_PER_TXN, RecordId, View};
use openraft::entry::RaftPayload;
use openraft::errors::{ClientWriteError, Fatal, PreconditionFailed, RaftError};
use openraft::raft::{ChangeMembershipOutcome, ChangeMembershipRequest, Precondition};
use openraft::{ChangeMembers, LogIdOptionExt};
use tokio::sync::{OwnedMutexGuard, OwnedRwLockWriteGuard};
use tonic::Status;

use super::error::MembershipError;
use super::write::WriteError;
use crate::codec::{NODE_TEXT_BYTES_MAX, NODES_MAX};
use crate::core::{Core, RaftMetrics};
use crate::network::{PeerCaller, check};
use crate::types::{Membership, Payload, PeerNode, RaftId, Types};

/// The number of entries that a new voter may lag. A busy leader has as many entries in flight.
const VOTER_LAG_MAX: u64 = 64;
/// How long one request waits for a learner to catch up. The requester may then try again.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a membership change waits until the whole log is applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The age at which a request to change the voters is refused, so that a request that was held back
/// cannot take effect much later. Covers the network and [`APPLY_TIMEOUT`].
const REQUEST_AGE_MS_MAX: u64 = 15_000;
const POLL: Duration = Duration::from_millis(20);

/// Why the leader did not change the membership.
#[derive(Debug)]
enum MembershipChangeError {
    NotLeader(RaftId),
    Refused(String),
    /// A guarded record or the log has changed, or the request is too old. The request had no
    /// effect.
    Conflict,
    /// The change may be in the log, and a later leader may commit the change.
    Interrupted(String),
}

fn refused<T>(reason: impl Into<String>) -> Result<T, MembershipChangeError> {
    Err(MembershipChangeError::Refused(reason.into()))
}

fn caller_removed(status: Status) -> MembershipChangeError {
    MembershipChangeError::Refused(status.message().to_owned())
}

impl Core {
    pub(crate) async fn handle_add_learner(
        self: &Arc<Self>,
        request: AddLearnerRequest,
        caller: Option<PeerCaller>,
    ) -> AddLearnerResponse {
        use add_learner_response::Result;
        let added = self.add_learner(request, caller).await;
        let conflict = matches!(added, Err(MembershipChangeError::Conflict));
        let result = match added {
            Ok(log_index) => Result::LogIndex(log_index),
            Err(MembershipChangeError::NotLeader(leader)) => {
                Result::NotLeader(NotLeader { leader })
            }
            Err(
                MembershipChangeError::Refused(reason) | MembershipChangeError::Interrupted(reason),
            ) => Result::Refused(reason),
            Err(MembershipChangeError::Conflict) => {
                Result::Refused(MembershipError::Conflict.to_string())
            }
        };
        AddLearnerResponse { result: Some(result), conflict }
    }

    async fn add_learner(
        self: &Arc<Self>,
        request: AddLearnerRequest,
        caller: Option<PeerCaller>,
    ) -> Result<u64, MembershipChangeError> {
        let (id, guards) = (request.raft_id, parse_guards(&request.guards)?);
        let Some(node) = request.node else { return refused("the learner's address is missing") };
        if id == 0 || node.name.len().max(node.peer.len()) > NODE_TEXT_BYTES_MAX {
            return refused("the learner's Raft id is 0, or its name or address is too long");
        }
        let node = PeerNode { name: node.name, peer: node.peer };
        let one_at_a_time = self.membership_lock.lock().await;
        check(caller.as_ref()).map_err(caller_removed)?;
        let known = self.leader_metrics()?.membership_config;
        let former = earlier_raft_ids(known.membership(), id, &node.name);
        match known.membership().get_node(&id) {
            Some(existing) if *existing == node => {}
            Some(existing) => {
                return refused(format!("Raft id {id} already belongs to {existing}"));
            }
            None if known.membership().nodes().any(|(it, at)| *it > id && at.name == node.name) => {
                return refused(format!("{} has joined again with a newer Raft id", node.name));
            }
            None if known.membership().nodes().count() - former.len() >= NODES_MAX => {
                return refused(format!("a domain has at most {NODES_MAX} members"));
            }
            None if !self.guards_hold(&guards) => return Err(MembershipChangeError::Conflict),
            None => {
                if !former.is_empty() {
                    tracing::info!(raft_ids = ?former, node = node.name, "removing an earlier membership before the node joins again");
                    self.change_learners(ChangeMembers::RemoveNodes(former)).await?;
                }
                self.change_learners(ChangeMembers::AddNodes(BTreeMap::from([(id, node)]))).await?;
            }
        }
        drop(one_at_a_time);
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            let metrics = self.leader_metrics()?;
            if lag(&metrics, id).is_some_and(|lag| lag <= VOTER_LAG_MAX) {
                let log_id = metrics.membership_config.log_id();
                return Ok(log_id.map_or(0, |id| id.index));
            }
            if Instant::now() >= deadline {
                // `NotLeader` makes the requester retry until its own deadline.
                return Err(MembershipChangeError::NotLeader(self.own_id()));
            }
            tokio::time::sleep(POLL).await;
        }
    }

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

    /// Removes all learners. A removed member may have added learners without approval, which would
    /// block new nodes. A node that is joining at the same time must be added again.
    async fn drop_learners(&self) {
        let dropped = async {
            let (metrics, _) = self.wait_until_stable(|_| true).await?;
            let learners: BTreeSet<_> =
                metrics.membership_config.membership().learner_ids().collect();
            if learners.is_empty() {
                return Ok(());
            }
            let _one_at_a_time = self.membership_lock.lock().await;
            self.change_learners(ChangeMembers::RemoveNodes(learners)).await
        };
        if let Err(error) = dropped.await {
            tracing::warn!(?error, "cannot remove the learners after the removal of a member");
        }
    }

    /// Adds or removes learners. Refuses during a joint configuration, because openraft would then
    /// also complete the change of voters, without the records of that change.
    async fn change_learners(
        &self,
        change: ChangeMembers<RaftId, PeerNode>,
    ) -> Result<(), MembershipChangeError> {
        // `NotLeader` makes the requester retry. Waiting here for the end of the joint
        // configuration would hold `membership_lock`, which `finish_joint` needs to end it.
        let retry = || MembershipChangeError::NotLeader(self.own_id());
        while self.metrics().membership_config.get_joint_config().len() == 1 {
            let (_, preconditions) = self.wait_until_stable(|_| true).await.map_err(|_| retry())?;
            let request = ChangeMembershipRequest::new(change.clone(), true)
                .with_preconditions(preconditions);
            match self.raft.change_membership_with_payload(request).await.map_err(from_raft_error) {
                // The metrics lag behind the previous change.
                Err(MembershipChangeError::Conflict) => tokio::time::sleep(POLL).await,
                outcome => return outcome.map(drop),
            }
        }
        Err(retry())
    }

    fn guards_hold(&self, guards: &[(RecordId, Option<GuardDigest>)]) -> bool {
        let view = self.applied.view();
        guards.iter().all(|(record, digest)| view.guard(record) == *digest)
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

    /// Waits until this leader may change the membership, no change is under way, and `is_ready`
    /// holds.
    async fn wait_until_stable(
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

    fn leader_metrics(&self) -> Result<RaftMetrics, MembershipChangeError> {
        let metrics = self.metrics();
        match metrics.state.is_leader() {
            true => Ok(metrics),
            false => Err(MembershipChangeError::NotLeader(metrics.current_leader.unwrap_or(0))),
        }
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

type Guards = Vec<(RecordId, Option<GuardDigest>)>;
type Preconditions = [Precondition<Types>; 2];

/// Binds a membership change to the term and the membership in `metrics`. `None` until the leader
/// has committed an entry of its own term.
///
/// An earlier leader may hold an uncommitted configuration whose majority does not overlap with the
/// majority of the next configuration. Only a committed entry of a later term keeps such a leader
/// from winning again (Ongaro, "bug in single-server membership changes", raft-dev, 2015).
fn change_preconditions(metrics: &RaftMetrics) -> Option<Preconditions> {
    let committed_leader_id = metrics.local_committed?.leader_id;
    let last_membership_log_id = *metrics.membership_config.log_id();
    (metrics.state.is_leader() && committed_leader_id == metrics.vote.leader_id).then_some([
        Precondition::CommittedLeaderId { committed_leader_id },
        Precondition::LastMembershipLogId { last_membership_log_id },
    ])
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

fn parse_guards(wire: &[Guard]) -> Result<Guards, MembershipChangeError> {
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

/// The earlier Raft ids under which the node `name` joined without becoming a voter. Raft ids only
/// grow. The node has emptied its data directory since, so the leader would replicate to the old
/// ids forever without a response.
fn earlier_raft_ids(known: &Membership, id: RaftId, name: &str) -> BTreeSet<RaftId> {
    let voters: BTreeSet<RaftId> = known.voter_ids().collect();
    let others = known.nodes().filter(|(other, node)| **other < id && node.name == name);
    others.map(|(other, _)| *other).filter(|other| !voters.contains(other)).collect()
}

/// Whether no change of Raft's configuration is under way.
fn is_membership_stable(metrics: &RaftMetrics) -> bool {
    let effective = &metrics.membership_config;
    effective.get_joint_config().len() == 1
        && effective.log_id() == metrics.committed_membership_config.log_id()
}

/// The number of entries that a member lags behind the leader. `None` before the member's first
/// response.
fn lag(metrics: &RaftMetrics, id: RaftId) -> Option<u64> {
    if id == metrics.id {
        return Some(0);
    }
    let matched: &BTreeMap<_, _> = metrics.replication.as_ref()?;
    let matched = (*matched.get(&id)?)?.index;
    Some(metrics.last_log_index.unwrap_or(0).saturating_sub(matched))
}

fn from_raft_error(error: RaftError<Types, ClientWriteError<Types>>) -> MembershipChangeError {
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
