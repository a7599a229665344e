//! Nodes join a domain. Each change brings a new root key.
//!
//! A new node is admitted by a transaction, and the log index of this transaction becomes its Raft id. The node starts as a
//! learner and copies the records and the audit log. Then all members get shares of a new root key (see `dealing`), and the
//! node becomes a voter.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use conclave_crypto::{Entropy, HpkePublicKey, SystemEntropy};
use conclave_kms::{AdminAction, Caller};
use conclave_proto::peer::{AdmitRequest, HelloRequest, JoinRequest, NodeDescription};
use conclave_proto::record::{Admission, Admissions, FormerMember, Member, Members};
use conclave_proto::seal::{AddNode, SignedApproval};
use conclave_proto::v1::{AddNodesRequest, InitMember};
use conclave_replica::PeerNode;
use conclave_seal::RaftId;
use conclave_seal::approval::{Action, start_code_of};
use conclave_seal::start_code::{Way, encrypt_root_key};
use conclave_store::{GuardDigest, Kind, RecordId, Revision, View, Write};
use futures::future::try_join_all;
use prost::Message;
use tonic::{Code, Status};
use tracing::info;

use crate::ceremony::dealing::{AdminProcedure, DealingChange, STEP_TIMEOUT, dealing_inputs};
use crate::ceremony::founding::{VerifiedNode, check_nodes, member_record, verify_node};
use crate::dialer::RequiredProof;
use crate::executor::wait_applied;
use crate::hosted::HostedDomain;
use crate::meta::{precondition, unavailable};
use crate::node::Node;
use crate::peer;
use crate::system_events::{Guards, SystemEvent, record_or_defer_event};
use crate::throttle;

/// The most nodes that one change adds.
const ADDED_MAX: usize = 8;
/// How many names of removed nodes are kept. The oldest are dropped first. With the longest names, the record stays below
/// its limit of 64 KiB.
const FORMER_MAX: usize = 256;
/// For so long, a command that replaces a node may be retried.
const RETRY_WINDOW_MS: u64 = 15 * 60 * 1_000;
/// How long a learner may take to copy the records and the audit log.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);
/// The status of a removed node.
pub(crate) const REMOVED: &str = "removed from its domain; if `conclave node list` at another node agrees, stop this node and empty its data folder";

/// The status of a node that belongs to the group before a recovery.
pub(crate) const LEFT_BEHIND: &str = "operators let another node go on with the domain alone, after a quorum was lost; if `conclave status` there agrees, stop this node and empty its data folder";

/// The status of a member without a share of the newest dealing.
pub(crate) const EXCLUDED: &str = "left out of the newest dealing; `conclave node replace` brings it back with an empty data folder";

/// Admits nodes, waits until they have caught up, and makes them voters in one change.
pub(crate) async fn add_nodes(
    procedure: &AdminProcedure<'_>,
    request: &AddNodesRequest,
) -> Result<(), Status> {
    let AdminProcedure { node, hosted, caller, .. } = *procedure;
    let AddNodesRequest { nodes: new_nodes, approvals, replace } = request;
    check_nodes(new_nodes, ADDED_MAX)?;
    let _admin_lock = procedure.lock_and_refresh().await?;
    // An audit entry is written before any node is called. A node with a join token retries under new request ids.
    let names: Vec<&str> = new_nodes.iter().map(|new| new.name.as_str()).collect();
    if !procedure.is_approved || caller.retry_of.is_none() {
        procedure.begin(&names).await?;
    }
    let current = procedure.members()?;
    let is_member =
        |new: &InitMember| current.members.iter().any(|m| m.name == new.name && m.peer == new.peer);
    if caller.retry_of.is_some() && !replace && new_nodes.iter().all(is_member) {
        return Ok(());
    }
    let identity = dealing_inputs(hosted)?.0.operator.identity;
    let (mut verified_nodes, mut approved_by) = (Vec::new(), Vec::new());
    for new in new_nodes {
        let former = current.members.iter().find(|member| member.name == new.name);
        if former.is_some() && !replace {
            return Err(precondition(format!("{} is a member already", new.name)));
        }
        match procedure.check_approvals(&add_node_action(new), approvals, 0) {
            Ok(operators) => approved_by.push(operators),
            Err(status) => return Err(audit_refusal(hosted, caller, &new.name, status).await),
        }
        let verified = verify_node(node, new).await?;
        let description = &verified.description;
        match former {
            Some(member)
                if member.raft_id == description.raft_id
                    && member.enrolment_key == description.enrolment_key
                    && caller.retry_of.is_some()
                    && member.added_ms + RETRY_WINDOW_MS > hosted.replica.own_clock_ms() =>
            {
                return Ok(()); // The first attempt replaced the node.
            }
            Some(_) if !description.domain_id.is_empty() => {
                return Err(precondition(format!(
                    "{} still has its disk; if it shall be replaced, stop it and empty its data folder first",
                    new.name
                )));
            }
            Some(member) if procedure.is_approved && procedure.is_open(member).await => {
                let message =
                    format!("{} is open, and a join token replaces only a lost member", new.name);
                return Err(audit_refusal(hosted, caller, &new.name, precondition(message)).await);
            }
            _ => {}
        }
        if let Err(status) = procedure.check_approvals_unused(new, &verified, approvals) {
            return Err(audit_refusal(hosted, caller, &new.name, status).await);
        }
        if !description.domain_id.is_empty() && description.domain_id != hosted.domain_id().0 {
            return Err(precondition(format!(
                "{} belongs to another domain; stop it, empty its data folder, and add it again",
                new.name
            )));
        }
        verified_nodes.push(verified);
    }
    // The new machines have answered and are approved. Only now are the lost members removed.
    for new in new_nodes {
        if current.members.iter().any(|member| member.name == new.name) {
            procedure.remove_member(&new.name, None).await?;
        }
    }
    let mut joiners = Vec::new();
    for ((new, verified), approved_by) in new_nodes.iter().zip(verified_nodes).zip(approved_by) {
        // Again, with guards: a second process may be using the same approvals at another member.
        let guards = procedure.check_approvals_unused(new, &verified, approvals)?;
        let description = verified.description.clone();
        // Not the start key: the start key of a node with a join token comes from the token, which somebody may find later.
        let admission_key = HpkePublicKey::from_bytes(&description.admission_key)
            .map_err(|_| precondition(format!("{} has no key for the root key", new.name)))?;
        let raft_id = match procedure.find_earlier_admission(new, &description) {
            Some(raft_id) => {
                let parameters = [("step", "resume".to_owned())];
                procedure.commit_step(guards, Vec::new(), &parameters, &[&new.name]).await?;
                raft_id
            }
            None => procedure.admit(new, verified, guards, approved_by).await?.log_index.0,
        };
        let mut client = peer::unproven_client(node, &new.name, &new.peer, None)?;
        let domain_id = hosted.domain_id().0.to_vec();
        let root_key = hosted.with_keyring(|keyring| {
            let keyring = keyring.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
            if *keyring.identity_key().keys() != identity {
                return Err(precondition(
                    "the operators got new shares meanwhile, and must approve again",
                ));
            }
            let root = (keyring.root_epoch(), keyring.root());
            let to = (hosted.domain_id(), RaftId(raft_id), Way::Admission);
            let (identity, process) =
                (keyring.identity_key(), (&admission_key, &new.start_code[..]));
            encrypt_root_key(root, to, process, identity, &mut SystemEntropy)
                .map_err(|error| unavailable(error.to_string()))
        })?;
        let request = AdmitRequest { domain_id, raft_id, root_key };
        peer::call(STEP_TIMEOUT, client.admit(request)).await.map_err(|status| {
            let message = format!(
                "{} does not let itself be admitted, and may have the root key now; the unverified reason: {}",
                new.name,
                status.message()
            );
            // A refusal by the node itself is final. After a broken connection, a retry may help.
            if status.code() == Code::FailedPrecondition {
                precondition(message)
            } else {
                unavailable(message)
            }
        })?;
        info!(name = new.name, raft_id, "admitted");
        let added_ms = hosted.replica.own_clock_ms();
        joiners.push(Member { added_ms, ..member_record(&new.peer, raft_id, description) });
    }
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    let catch_up = async |joiner: &Member| {
        let node = PeerNode { name: joiner.name.clone(), peer: joiner.peer.clone() };
        let added = hosted.replica.add_learner(joiner.raft_id, node, deadline).await;
        added
            .map_err(|error| unavailable(format!("{} does not catch up: {error}", joiner.name)))?;
        info!(name = joiner.name, "caught up");
        Ok::<_, Status>(())
    };
    try_join_all(joiners.iter().map(catch_up)).await?;
    let (mut next, members_guard) = procedure.members_with_guard()?;
    let is_member = |new: &Member| next.members.iter().any(|it| it.raft_id == new.raft_id);
    if joiners.iter().all(is_member) {
        return Ok(()); // Another attempt of this command, at another node, was faster.
    }
    next.former.retain(|name| !joiners.iter().any(|joiner| joiner.name == *name));
    let must_store = joiners.iter().map(|joiner| RaftId(joiner.raft_id)).collect();
    next.members.extend(joiners);
    procedure.deal(AdminProcedure::members_change(next, members_guard, must_store)).await.map(drop)
}

/// Adds the node `name`, which asks for this with a join token. k operators approved its start code in advance, so nobody
/// else has to.
pub(crate) async fn add_node_with_token(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    name: &str,
    request: JoinRequest,
) -> Result<(), Status> {
    let JoinRequest { peer, approvals, again } = request;
    let mut caller = Caller::node(name);
    caller.retry_of = again.then(|| caller.request_id.clone());
    let procedure = AdminProcedure::new(node, hosted, &caller, AdminAction::AddNodes);
    let start_code = start_code_of(name, &approvals).unwrap_or_default();
    let new = InitMember { name: name.to_owned(), peer, start_code };
    if let Err(status) = procedure.check_approvals(&add_node_action(&new), &approvals, 0) {
        // Only here: a thief of the TLS key must not keep out the node that has the approvals.
        throttle::check_rate(node, &node.unseal_throttle, &format!("node/{name}"))?;
        let status = audit_refusal(hosted, &caller, name, status).await;
        return Err(Status::permission_denied(status.message()));
    }
    // Whoever adds a node holds up all other changes of the members, so the new node must answer first. And a thief with
    // approvals and a TLS key takes one place in the queue.
    let _join_guard = JoinGuard::try_acquire(&node.joining, name)
        .ok_or_else(|| unavailable(format!("{name} is being added already")))?;
    verify_node(node, &new).await?;
    let request = AddNodesRequest { nodes: vec![new], approvals, replace: true };
    add_nodes(&AdminProcedure { is_approved: true, ..procedure }, &request).await
}

/// Writes an audit entry about approvals that do not count. Returns the reason.
async fn audit_refusal(
    hosted: &Arc<HostedDomain>,
    caller: &Caller,
    name: &str,
    reason: Status,
) -> Status {
    let event = SystemEvent::by(caller, "AddNodes", vec![name.to_owned()]);
    let refused = reason.message().to_owned();
    record_or_defer_event(hosted, SystemEvent { refused, ..event }).await;
    reason
}

/// A lock for a name. One process at a time may add this node.
struct JoinGuard<'a>(&'a Mutex<BTreeSet<String>>, &'a str);

impl<'a> JoinGuard<'a> {
    fn try_acquire(names: &'a Mutex<BTreeSet<String>>, name: &'a str) -> Option<Self> {
        let is_new = names.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned());
        // A guard that is dropped releases the name, so no guard is made for a refusal.
        is_new.then(|| Self(names, name))
    }
}

impl Drop for JoinGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(self.1);
    }
}

/// The action that operators approve for a new node.
fn add_node_action(new: &InitMember) -> Action {
    let InitMember { name, start_code, .. } = new.clone();
    Action::AddNode(AddNode { name, start_code })
}

/// A join token is good for one membership. The enrolment key derives from it.
fn check_join_token(
    members: &Members,
    new: &InitMember,
    description: &NodeDescription,
    by_token: bool,
) -> Result<(), Status> {
    // The Raft id in the answer proves nothing: a thief with the token may claim to be the member.
    let has_key = |member: &Member| member.enrolment_key == description.enrolment_key;
    if members.former_keys.contains(&description.enrolment_key)
        || members.members.iter().any(has_key)
    {
        return Err(used_before(&new.name));
    }
    if by_token && description.peer != new.peer {
        return Err(precondition(format!("{} does not have the address {}", new.name, new.peer)));
    }
    Ok(())
}

fn used_before(name: &str) -> Status {
    precondition(format!(
        "{name} was a member before: empty its data folder, and take the old join token out of its configuration"
    ))
}

/// When a node of this name last became a member, as Unix time in milliseconds. 0 for founders and new names.
fn last_added_ms(members: &Members, name: &str) -> u64 {
    let present = members.members.iter().map(|it| (&it.name, it.added_ms));
    let former = members.former_members.iter().map(|it| (&it.name, it.added_ms));
    present.chain(former).filter(|(known, _)| *known == name).map(|(_, ms)| ms).max().unwrap_or(0)
}

/// Keeps the name, the enrolment key and the date of a removed member.
pub(crate) fn add_former_member(members: &mut Members, leaving: Member) {
    let (added_ms, name) =
        (last_added_ms(members, &leaving.name).max(leaving.added_ms), leaving.name);
    members.former_members.retain(|former| former.name != name);
    push_former(&mut members.former_members, FormerMember { name: name.clone(), added_ms });
    push_former(&mut members.former, name);
    push_former(&mut members.former_keys, leaving.enrolment_key);
}

fn push_former<T>(list: &mut Vec<T>, item: T) {
    list.push(item);
    list.drain(..list.len().saturating_sub(FORMER_MAX));
}

impl AdminProcedure<'_> {
    /// Whether `member` answers and proves to be open.
    async fn is_open(&self, member: &Member) -> bool {
        let Ok(mut client) = self.client(member, RequiredProof::Open) else { return false };
        peer::call(peer::STATUS_TIMEOUT, client.hello(HelloRequest {})).await.is_ok()
    }

    /// Checks that no other process got the root key with these approvals, or with newer approvals for the same name.
    /// Returns guards for the records that show this.
    fn check_approvals_unused(
        &self,
        new: &InitMember,
        verified: &VerifiedNode,
        approvals: &[SignedApproval],
    ) -> Result<Guards, Status> {
        let ids = [Kind::Members, Kind::Admissions].map(RecordId::singleton);
        let guards = ids.map(|id| (id, self.hosted.replica.view().guard(&id)));
        let members = self.members()?;
        check_join_token(&members, new, &verified.description, self.is_approved)?;
        let mut since_ms = last_added_ms(&members, &new.name);
        for admission in self.hosted.admissions().admissions {
            let Some(member) = admission.member.filter(|it| it.name == new.name) else { continue };
            if admission.start_key != verified.start_key.as_bytes() {
                since_ms = since_ms.max(member.added_ms);
            } else if admission.admission_key != verified.description.admission_key {
                return Err(precondition(format!(
                    "another process has used this join token of {0}: if {0} restarted, make a new token; if not, run `conclave node remove --compromised {0}`",
                    new.name
                )));
            }
        }
        self.check_approvals(&add_node_action(new), approvals, since_ms)?;
        Ok(guards.into())
    }

    /// Each admission has a transaction of its own, so no two nodes have the same log index and Raft id.
    async fn admit(
        &self,
        new: &InitMember,
        VerifiedNode { description, start_key }: VerifiedNode,
        guards: Guards,
        approved_by: String,
    ) -> Result<Revision, Status> {
        let (held_raft_id, admission_key) =
            (description.raft_id, description.admission_key.clone());
        let added_ms = self.hosted.replica.own_clock_ms();
        let member = Member { added_ms, ..member_record(&new.peer, 0, description) };
        let mut admissions: Admissions = self.hosted.admissions();
        let is_displaced =
            |it: &mut Admission| it.member.as_ref().is_none_or(|it| it.name == new.name);
        let mut writes = Vec::new();
        let displaced =
            admissions.admissions.extract_if(.., is_displaced).filter_map(|it| it.member).last();
        if let Some(displaced) = displaced.filter(|it| it.enrolment_key != member.enrolment_key) {
            // The join token of that admission stays used, whatever the dates of its approvals are.
            let mut members = self.members()?;
            push_former(&mut members.former_keys, displaced.enrolment_key);
            writes.push(Write::put(RecordId::singleton(Kind::Members), members.encode_to_vec()));
        }
        let mut nonce = vec![0; 16];
        SystemEntropy.fill(&mut nonce);
        let name = member.name.clone();
        let fingerprint = hex::encode(&member.enrolment_key);
        admissions.admissions.push(Admission {
            member: Some(member),
            nonce,
            held_raft_id,
            start_key: start_key.as_bytes().to_vec(),
            admission_key,
        });
        writes.push(Write::put(RecordId::singleton(Kind::Admissions), admissions.encode_to_vec()));
        let parameters = [
            ("step", "admit".to_owned()),
            ("enrolmentKey", fingerprint),
            ("approvedBy", approved_by),
        ];
        let revision = self.commit_step(guards, writes, &parameters, &[&name]).await?;
        // The next admission reads these records.
        wait_applied(self.hosted, revision.log_index.0, Instant::now() + STEP_TIMEOUT).await?;
        Ok(revision)
    }

    /// The Raft id of an earlier admission of this node that broke off. The node continues as the same learner. Raft ids
    /// grow, so an id above the one that the node had before its admission belongs to this admission.
    fn find_earlier_admission(
        &self,
        new: &InitMember,
        description: &NodeDescription,
    ) -> Option<u64> {
        let admissions = self.hosted.admissions().admissions;
        let applied = self.hosted.replica.view().applied().0;
        let is_this = |admission: &Admission| {
            let held = admission.held_raft_id;
            admission.member.as_ref().is_some_and(|member| {
                member.name == new.name
                    && member.peer == new.peer
                    && member.enrolment_key == description.enrolment_key
                    && description.raft_id > held
                    && description.raft_id <= applied
            })
        };
        admissions.iter().any(is_this).then_some(description.raft_id)
    }

    /// A change of members. A majority of the next ones must store a share, so they must be open.
    pub(super) fn members_change(
        next: Members,
        members_guard: Option<GuardDigest>,
        must_store: Vec<RaftId>,
    ) -> DealingChange {
        DealingChange {
            changes_voters: true,
            owes_rotation: true,
            must_store,
            ..DealingChange::deal_to(next, members_guard)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A thief has the token and the TLS key of n4, and says what it likes about itself.
    #[test]
    fn a_join_token_is_refused_once_a_member_had_its_key() {
        let member = |key: u8| Member {
            raft_id: 9,
            name: "n4".to_owned(),
            enrolment_key: vec![key],
            ..Default::default()
        };
        let members = Members { members: vec![member(4)], ..Default::default() };
        let mut removed = Members::default();
        add_former_member(&mut removed, member(4));
        let new = InitMember { peer: "n4:7401".to_owned(), ..Default::default() };
        let description = |key: u8, raft_id: u64| NodeDescription {
            raft_id,
            peer: new.peer.clone(),
            enrolment_key: vec![key],
            ..Default::default()
        };
        for raft_id in [0, 9] {
            assert!(check_join_token(&members, &new, &description(4, raft_id), true).is_err());
            assert!(check_join_token(&removed, &new, &description(4, raft_id), true).is_err());
            assert!(check_join_token(&members, &new, &description(5, raft_id), true).is_ok());
        }
        let elsewhere = NodeDescription { peer: "thief:7401".to_owned(), ..description(5, 0) };
        assert!(check_join_token(&members, &new, &elsewhere, true).is_err());
    }
}
