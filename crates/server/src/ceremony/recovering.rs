//! After a recovery from one disk or snapshot, the recovered node becomes the only member. The node deals a new root key to
//! itself, removes the lost members, and writes the source of the recovery to the audit log.
//!
//! Before this step, no record has the Raft id of the node, and the node holds no share. The operator shares give the right to
//! do this step, because the record of a principal with this right may be lost.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_crypto::SystemEntropy;
use conclave_kms::{AdminAction, Caller};
use conclave_proto::record::{Admissions, Member, Members};
use conclave_proto::seal::{RecoverDomain, SignedApproval};
use conclave_seal::approval::{self, Action, VALID_MS};
use conclave_seal::dealing;
use conclave_seal::members::recipients;
use conclave_seal::operator_share::{OperatorShare, all_signing_keys};
use conclave_seal::{EpochNumber, OperatorKey, OperatorKeyRecord};
use conclave_store::{Kind, RecordId, Write};
use prost::Message;
use tonic::Status;
use tracing::{info, warn};

use crate::ceremony::dealing::{AdminProcedure, read_with_guard, unconfirmed_dealing_inputs};
use crate::ceremony::members::add_former_member;
use crate::ceremony::storing;
use crate::hosted::HostedDomain;
use crate::meta::{precondition, unavailable};
use crate::node::Node;
use crate::system_events::{SystemEvent, commit_event_once};

/// What such a node says of itself.
pub(crate) const RECOVERY_PENDING: &str = "recovered, and not opened yet: `conclave operator recover` with k operator shares \
     opens it and makes it the only member";

/// Deals a new root key to this node alone and makes it the only member. This node is open. Nodes of the group before
/// stop when they see that the holders of `shares` approved this.
pub(crate) async fn become_sole_member(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    caller: &Caller,
    operator: &OperatorKey,
    shares: &[OperatorShare],
) -> Result<EpochNumber, Status> {
    let _admin_lock = node.admin_lock.lock().await;
    let procedure = AdminProcedure::new(node, hosted, caller, AdminAction::RotateRoot);
    let (before, members_guard) = procedure.members_with_guard()?;
    let (mut inputs, mut guards) = unconfirmed_dealing_inputs(hosted)?;
    // The records may come from a copy that somebody changed. Only the operators who are here get the new root key.
    let is_theirs = |record: &&OperatorKeyRecord| record.is_key(hosted.domain_id(), operator);
    let theirs = inputs.operator.each().find(is_theirs).cloned();
    let theirs = theirs.ok_or_else(|| precondition("these records are of other operators"))?;
    // A stolen member may have added signing keys of its own, to approve new nodes later.
    let signing_keys = all_signing_keys(shares, theirs.split);
    let signing_keys = signing_keys.map_err(|error| unavailable(error.to_string()))?;
    inputs.operator = OperatorKeyRecord { previous: None, signing_keys, ..theirs };
    guards.insert(RecordId::singleton(Kind::Members), members_guard);

    let (counter, counter_guard) = read_with_guard(&hosted.replica.view(), Kind::ShareCounter)?;
    let (number, reserve) = dealing::reserve(&counter, &inputs.epochs)
        .map_err(|error| unavailable(error.to_string()))?;
    let mut reserving = guards.clone();
    reserving.insert(RecordId::singleton(Kind::ShareCounter), counter_guard);
    let parameters = vec![("step", "deal".to_owned()), ("epoch", number.to_string())];
    let event = recovery_event(hosted, caller, parameters);
    commit_event_once(hosted, &event, &[reserve], reserving).await?;

    let member = node.member_record(hosted.raft_id().0);
    let recipients = recipients(std::slice::from_ref(&member))
        .map_err(|error| precondition(error.to_string()))?;
    let dealt = hosted.with_keyring(|keyring| {
        let keyring = keyring.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
        dealing::plan(keyring, &inputs, number, &recipients, None, &mut SystemEntropy)
            .map_err(|error| precondition(error.to_string()))
    })?;
    let me = hosted.raft_id();
    let share = dealt.epoch.dealt_to(hosted.domain_id(), &dealt.root, me);
    let share = share.map_err(|error| unavailable(error.to_string()))?;
    let seal =
        storing::store_own_share(node, hosted, share, dealt.plan(), false, &|| Ok(())).await?;
    let acknowledged = BTreeMap::from([(me, seal)]);
    let mut writes =
        dealt.writes(&acknowledged, true).map_err(|error| unavailable(error.to_string()))?;
    let recovery = sign_recovery(hosted, shares);
    // The recovered records may not know that a join token was used, so all earlier approvals end.
    let theft_ms = hosted.replica.own_clock_ms();
    let mut put = |kind, blob| writes.push(Write::put(RecordId::singleton(kind), blob));
    put(
        Kind::Members,
        Members { recovery, theft_ms, ..with_sole_member(before, member) }.encode_to_vec(),
    );
    put(Kind::Admissions, Admissions::default().encode_to_vec());
    let event = self::recovery_event(hosted, caller, source_parameters(hosted, number));
    let revision = commit_event_once(hosted, &event, &writes, guards).await?;
    warn!(epoch = %number, "this node is the only member now, under a new root key");
    procedure.adopt_root(&dealt, revision.log_index.0).await;
    info!("grow the domain again with `conclave node add`");
    Ok(number)
}

/// What shows nodes of the old group that k operators let this node go on alone.
fn sign_recovery(hosted: &HostedDomain, shares: &[OperatorShare]) -> Vec<SignedApproval> {
    let action = Action::RecoverDomain(RecoverDomain { raft_id: hosted.raft_id().0 });
    let now_ms = hosted.replica.own_clock_ms();
    shares.iter().map(|share| approval::sign(&action, share, now_ms, VALID_MS)).collect()
}

/// The members after the recovery: this node alone. All others become former members.
fn with_sole_member(before: Members, member: Member) -> Members {
    let mut next = Members { members: vec![member], recovery: Vec::new(), ..before.clone() };
    before.members.into_iter().for_each(|former| add_former_member(&mut next, former));
    next.former.retain(|name| *name != next.members[0].name);
    next
}

/// What the folder was made from, for the audit log.
fn source_parameters(hosted: &HostedDomain, number: EpochNumber) -> Vec<(&'static str, String)> {
    let mut parameters = vec![("step", "commit".to_owned()), ("epoch", number.to_string())];
    if let Some(from) = &hosted.dir.recovered {
        parameters.extend([
            ("sourceRaftId", from.source_raft_id.to_string()),
            ("sourceIndex", from.last_index.to_string()),
            ("sourceTerm", from.last_term.to_string()),
            ("sourceCommittedIndex", from.committed_index.to_string()),
            ("sourceTimeMs", from.time_ms.to_string()),
            ("sourceAuditSize", from.audit_size.to_string()),
            ("sourceAuditHead", hex::encode(&from.audit_head)),
            ("madeMs", from.made_ms.to_string()),
        ]);
    }
    parameters
}

fn recovery_event(
    hosted: &HostedDomain,
    caller: &Caller,
    parameters: Vec<(&'static str, String)>,
) -> SystemEvent {
    SystemEvent {
        parameters,
        ..SystemEvent::by(caller, "RecoverDomain", vec![hosted.name.clone()])
    }
}
