//! `conclave node remove`, and the removal step of a replacement or after a theft.
//!
//! A leaving node knows the root key. So a removal has these steps:
//!
//! 1. Check that a majority of the remaining voters has the complete audit history.
//! 2. Move the leadership away from the leaving node.
//! 3. *Deal* a new root key: the remaining members get new Shamir shares. The same commit changes
//!    the voters, and lists the node as a *former* member.
//!
//! The node that runs these steps generates the new root key, so it must be a voter that stays. A
//! leaving node passes the command on (see `leave`).
//!
//! An *admitted* node has received the root key but is not a voter yet. Its removal first revokes
//! the admission, and then deals a new root key. A retry finishes an interrupted removal.
//!
//! A removal also invalidates the operators' earlier *approvals* to add a node of that name,
//! including the approvals in join tokens. It may also revoke the node's certificates (see
//! `certificates`).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, precondition, unavailable};
use conclave_audit::parameters::{REVOKED_SERIALS, Step};
use conclave_kms::AdminAction;
use conclave_kms::certificates::CertificateWrites;
use conclave_proto::peer::TransferLeadershipRequest;
use conclave_proto::record::{Admission, Member};
use conclave_proto::v1::RemoveNodeRequest;
use conclave_seal::{EpochNumber, RaftId, ShareEpochs};
use conclave_store::{Kind, RecordId, View, Write};
use conclave_transport::call;
use prost::Message;

use crate::admin::dealing::{DealingChange, TheftDealing};
use crate::admin::procedure::{AdminProcedure, STEP_TIMEOUT};
use crate::execute::commit::wait_applied;
use crate::hosted::records::{Guards, read_with_guard};
use crate::membership::leave::leave;
use crate::peer::dialer::RequiredProof;

/// Removes a member, or revokes an unfinished admission. Succeeds again for a removed node. Returns the
/// serials of the node's revoked certificates.
pub(crate) async fn remove_node(
    procedure: &AdminProcedure<'_>,
    request: &RemoveNodeRequest,
) -> Result<Vec<String>, RequestError> {
    let RemoveNodeRequest { name, compromised, .. } = request;
    // Begin before any wait, so the command cannot apply to a node that joins in the meantime.
    let began = procedure.begin(&[name]).await?.log_index;
    // A program of release b0f2417 must not take a plain removal for the replacement of all keys.
    if *compromised {
        return Err(precondition(
            "the removal of a stolen node needs the approvals of operators; run `conclave node remove --compromised`",
        ));
    }
    if *name == procedure.node.name {
        procedure.refresh().await?;
        procedure.check_is_voter()?;
        // Neither the last member nor a newer node of this name can be removed.
        if procedure.roster()?.voters().len() > 1 && procedure.hosted.raft_id().0 <= began {
            // The coordinator revokes the same certificates, but its answer may get lost.
            let revoked = procedure.prepare_revocation(name, None).await?;
            leave(procedure, request, began).await?;
            return Ok(revoked.serials);
        }
    }
    finish_removal(procedure, request, began).await
}

/// Runs a removal whose first audit entry is at the log index `began`. See [`remove_node`].
pub(crate) async fn finish_removal(
    procedure: &AdminProcedure<'_>,
    RemoveNodeRequest { name, force, accept_audit_loss, .. }: &RemoveNodeRequest,
    began: u64,
) -> Result<Vec<String>, RequestError> {
    let hosted = procedure.hosted;
    // The lock may belong to a command that waits for this node to catch up.
    let waiting = procedure.node.membership.announce_removal(name);
    let _admin_lock = procedure.lock_and_refresh().await?;
    drop(waiting);
    // A Raft id is the log index of the node's admission, so an id above `began` belongs to a node
    // that joined after the first attempt of this command.
    if procedure.roster()?.voter_named(name).is_some_and(|member| member.raft_id > began) {
        return Err(precondition(format!(
            "{name} was added after this request began, and stays; to remove the new {name}, use a new request id"
        )));
    }
    let mut revoked = procedure.prepare_revocation(name, None).await?;
    let serials = revoked.serials.clone();
    if hosted.has_removed(name)? && !hosted.is_member_or_admitted(name)? {
        // An earlier removal or replacement may have stopped half-way.
        procedure.end_approvals(name, std::mem::take(&mut revoked)).await?;
        if !procedure.may_know_root_key(name)? {
            return Ok(serials);
        }
    }
    if !force {
        let roster = procedure.roster()?;
        let staying = roster.voters().iter().filter(|member| member.name != *name);
        procedure.check_goal(&roster, staying.cloned())?;
    }
    procedure.remove_member(name, None, *accept_audit_loss, revoked).await?;
    Ok(serials)
}

impl AdminProcedure<'_> {
    /// Removes a member and deals a new root key to the remaining members.
    pub(super) async fn remove_member(
        &self,
        name: &str,
        theft: Option<TheftDealing>,
        accepts_audit_loss: bool,
        mut revoked: CertificateWrites,
    ) -> Result<EpochNumber, RequestError> {
        self.check_stays(&[name])?;
        let newest = self.newest_epoch()?;
        let is_last_step = self.action == AdminAction::RemoveNode;
        let (mut next, members_guard) = self.roster_with_guard()?;
        // A removal ends all approvals and join tokens for the name, but a replacement still needs
        // its approvals.
        let is_replacement = self.action == AdminAction::AddNodes;
        let since_ms = if is_replacement { 0 } else { self.change_time_ms() };
        next.note_departure(self.change_time_ms());
        let Some(leaving) = next.remove_voter(name, since_ms) else {
            let was_admitted = self.revoke_admission(name, &mut revoked).await?;
            // An earlier removal may have stopped half-way.
            let is_repeated = theft.is_some() && self.hosted.has_removed(name)?
                || self.may_know_root_key(name)?;
            if !was_admitted && !is_repeated {
                let message = format!("{name} is not a member; see `conclave node list`");
                return Err(precondition(message));
            }
            let (members, members_guard) = self.roster_with_guard()?;
            let change = DealingChange::deal_to(newest, members, members_guard);
            return self
                .deal(DealingChange {
                    theft,
                    revoked,
                    domain_key_due: true,
                    is_last_step,
                    ..change
                })
                .await;
        };
        if next.voters().is_empty() {
            return Err(precondition("the last member cannot be removed"));
        }
        self.check_audit_copies(name, next.voters(), accepts_audit_loss).await?;
        // A standby that is cut off looks lost from here, while its own site promotes it.
        if theft.is_none() && self.hosted.needs_fence() && !self.is_open(&leaving).await {
            next.add_silent_voter(&leaving, self.change_time_ms());
        }
        self.transfer_leadership_from(&leaving, next.voters()).await?;
        let change = DealingChange::members_change(newest, next, members_guard, Vec::new());
        // Fewer members can mean a lower Shamir threshold. A replacement keeps the threshold: an
        // attacker can stop the replacement after this step, and no operator has asked for a lower
        // threshold.
        let change = DealingChange {
            theft,
            revoked,
            keeps_threshold: is_replacement,
            is_last_step,
            ..change
        };
        self.deal(change).await
    }

    /// Refuses a change of the members, before its first effect, unless this node is a voter and
    /// is not among the `leaving` ones. The client then tries another node.
    pub(super) fn check_stays(&self, leaving: &[&str]) -> Result<(), RequestError> {
        self.check_is_voter()?;
        let name = self.node.name.as_str();
        // The removal of the last member fails with a better reason.
        if leaving.contains(&name) && self.roster()?.voters().len() > 1 {
            return Err(unavailable(format!(
                "{name} cannot carry out its own removal; send the command to another node"
            )));
        }
        Ok(())
    }

    fn check_is_voter(&self) -> Result<(), RequestError> {
        match self.hosted.is_member()? {
            true => Ok(()),
            false => Err(unavailable(format!(
                "{} is not a voter, and cannot change the members; send the command to another node",
                self.node.name
            ))),
        }
    }

    /// Refuses the removal of `name` unless a majority of the `staying` voters has the complete,
    /// verified audit history. With `accepts_loss`, audits the state of each copy instead.
    async fn check_audit_copies(
        &self,
        name: &str,
        staying: &[Member],
        accepts_loss: bool,
    ) -> Result<(), RequestError> {
        let Some(survey) = self.hosted.find_too_few_copies(staying).await else { return Ok(()) };
        if !accepts_loss {
            return Err(precondition(format!(
                "without {name}, no majority of the voters has the complete, verified audit history: {survey}. Repeat the command when these nodes have caught up. --accept-audit-loss goes on with fewer copies. That loses no entry while a remaining node is complete; otherwise keep the disk of {name}, which may have the only copy"
            )));
        }
        let parameters =
            [Step::AcceptAuditLoss.to_parameter(), ("auditCopies", survey.to_string())];
        self.commit_step(Guards::new(), Vec::new(), &parameters, &[name]).await?;
        Ok(())
    }

    /// Ends all approvals and join tokens for the removed node `name`.
    async fn end_approvals(
        &self,
        name: &str,
        revoked: CertificateWrites,
    ) -> Result<(), RequestError> {
        let id = RecordId::singleton(Kind::Members);
        let (mut members, guard) = self.roster_with_guard()?;
        members.end_approvals(name, self.change_time_ms());
        let guards = BTreeMap::from([(id, guard)]);
        let mut parameters = vec![Step::EndApprovals.to_parameter()];
        parameters.extend(revoked.to_parameter(REVOKED_SERIALS));
        let writes = [vec![members.to_write()], revoked.writes].concat();
        let revision = self.commit_step(guards, writes, &parameters, &[name]).await?;
        wait_applied(self.hosted, revision.log_index.0, Instant::now() + STEP_TIMEOUT).await
    }

    /// Whether the admission of `name` was revoked, and no new root key has followed.
    fn may_know_root_key(&self, name: &str) -> Result<bool, RequestError> {
        let epochs =
            self.hosted.share_epochs()?.ok_or_else(|| unavailable("no share epoch known here"))?;
        Ok(self.roster()?.may_know_root_key(name, epochs.newest().number.0))
    }

    /// Removes a node after an interrupted admission. Such a node already has the root key and the
    /// records. Returns whether an admission existed, and then takes the writes out of `revoked`.
    async fn revoke_admission(
        &self,
        name: &str,
        revoked: &mut CertificateWrites,
    ) -> Result<bool, RequestError> {
        let replica = &self.hosted.replica;
        let admissions_id = RecordId::singleton(Kind::Admissions);
        let admissions_guard = replica.view().guard(&admissions_id);
        let mut admissions = self.hosted.admissions()?;
        let is_this = |it: &mut Admission| it.member.as_ref().is_some_and(|it| it.name == name);
        let removed: Vec<Admission> = admissions.admissions.extract_if(.., is_this).collect();
        if removed.is_empty() {
            return Ok(false);
        }
        let (mut members, members_guard) = self.roster_with_guard()?;
        let (epochs, epochs_guard) = read_with_guard(&replica.view(), Kind::ShareEpoch)?;
        let epochs = ShareEpochs::parse(&epochs).map_err(|error| unavailable(error.to_string()))?;
        for member in removed.into_iter().filter_map(|it| it.member) {
            let known_epoch = epochs.newest().number.0;
            members.add_former(member, self.change_time_ms(), known_epoch);
        }
        members.note_departure(self.change_time_ms());
        // The node may know the domain key too.
        let epochs = ShareEpochs { domain_key_due: true, ..epochs };
        let (members_id, epochs_id) =
            (RecordId::singleton(Kind::Members), RecordId::singleton(Kind::ShareEpoch));
        let guards = BTreeMap::from([
            (admissions_id, admissions_guard),
            (members_id, members_guard),
            (epochs_id, epochs_guard),
        ]);
        let mut writes = vec![
            Write::put(admissions_id, admissions.encode_to_vec()),
            members.to_write(),
            Write::put(epochs_id, epochs.encode()),
        ];
        let mut parameters = vec![Step::ForgetAdmission.to_parameter()];
        parameters.extend(revoked.to_parameter(REVOKED_SERIALS));
        writes.append(&mut revoked.writes);
        let written = self.commit_step(guards, writes, &parameters, &[name]).await?.log_index.0;
        wait_applied(self.hosted, written, Instant::now() + STEP_TIMEOUT).await?;
        Ok(true)
    }

    async fn transfer_leadership_from(
        &self,
        leaving: &Member,
        staying: &[Member],
    ) -> Result<(), RequestError> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        let mut targets = staying.iter().cycle();
        while Instant::now() < deadline {
            match self.hosted.replica.status().leader {
                Some(leader) if leader == leaving.raft_id => {}
                Some(_) => return Ok(()),
                None => {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
            }
            // The new leader may refuse. Then the next candidate is asked.
            let Some(target) = targets.next() else { break };
            let to = Some((self.hosted.domain_id(), RaftId(leaving.raft_id)));
            let mut client =
                self.node.dialer.client(&leaving.name, &leaving.peer, to, RequiredProof::None)?;
            let request = TransferLeadershipRequest { to: target.raft_id };
            let _ = call(STEP_TIMEOUT, client.transfer_leadership(request)).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Err(unavailable("the leadership transfer away from the leaving node timed out; retry"))
    }
}
