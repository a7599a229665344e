//! `conclave node add` and `node replace`, and admission by join token. Runs on an existing member.
//!
//! A new node gets the root key, so a TLS certificate is not enough. k operators must sign
//! *approvals* for the node's *start code*: a hash, shown only on the new machine, of the in-memory
//! *start key* of its process. With a *join token*, the start key derives from a prepared file, so
//! operators approve in advance and the node requests its own admission. The steps:
//!
//! 1. Check the approvals, and authenticate each process by its start code.
//! 2. For a replacement, remove the lost member with the same name.
//! 3. Commit an *admission* for each node. The log index of the admission becomes the node's Raft
//!    id.
//! 4. Send the current root key. The node starts as a learner, and copies the records. The older
//!    audit history follows once the node is a voter.
//! 5. *Deal* a new root key: all members get Shamir shares, and the new nodes become voters (see
//!    `admin::dealing`).
//!
//! The *enrolment key* of a node is stored in its data directory, and so identifies a disk.

#![expect(clippy::disallowed_methods, reason = "sends the root key to a new member")]

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_api::error::{ErrorKind, RequestError, permission_denied, precondition, unavailable};
use conclave_audit::parameters::Step;
use conclave_crypto::{HpkePublicKey, SystemEntropy};
use conclave_kms::certificates::CertificateWrites;
use conclave_kms::{AdminAction, Caller};
use conclave_proto::peer::{AdmitRequest, JoinRequest};
use conclave_proto::record::{Admission, Member};
use conclave_proto::v1::{AddNodesRequest, InitMember};
use conclave_seal::approval::find_start_code;
use conclave_seal::membership::admission::{AdmissionRequest, Verdict, check_name};
use conclave_seal::start_code::{JoinKind, encrypt_root_key};
use conclave_seal::{RaftId, Roster};
use conclave_transport::call;
use futures::future::try_join_all;
use parking_lot::Mutex;
use tracing::info;

use crate::admin::dealing::DealingChange;
use crate::admin::outcome::Phase;
use crate::admin::procedure::{AdminProcedure, STEP_TIMEOUT, StepError};
use crate::execute::rate_limit::check_rate;
use crate::hosted::HostedDomain;
use crate::hosted::dealing_inputs::dealing_inputs;
use crate::membership::admission::add_node_action;
use crate::membership::catch_up::catch_up;
use crate::membership::verify::{check_nodes, member_record, unverified_reason, verify_node};
use crate::node::Node;
use crate::peer::client::start_lookups;
use crate::peer::dialer::RequiredProof;

/// The limit on new nodes in a single change.
const ADDED_MAX: usize = 8;

/// Admits nodes, waits for their catch-up, and promotes all new nodes to voters in a single change.
pub(crate) async fn add_nodes(
    procedure: &AdminProcedure<'_>,
    request: &AddNodesRequest,
) -> Result<(), RequestError> {
    let AdminProcedure { node, hosted, caller, .. } = *procedure;
    let AddNodesRequest { nodes: new_nodes, approvals, replace, force, accept_audit_loss } =
        request;
    check_nodes(new_nodes, ADDED_MAX)?;
    let names: Vec<&str> = new_nodes.iter().map(|new| new.name.as_str()).collect();
    procedure.set_resources(&names);
    let _admin_lock = procedure.lock_and_refresh().await?;
    // Write an audit entry before calling any node. Skip the entry for the retry of a node with a
    // join token: each such retry has a new request id, and would add another entry.
    if !procedure.is_approved || caller.retry_of.is_none() {
        procedure.begin(&names).await?;
    }
    start_lookups(new_nodes.iter().map(|new| new.peer.as_str()));
    let current = procedure.roster()?;
    if caller.retry_of.is_some() && !replace && are_members(node, new_nodes, &current).await? {
        return Ok(());
    }
    let identity = dealing_inputs(hosted)?.0.operator.identity;
    let (mut verified_nodes, mut approved_by) = (Vec::new(), Vec::new());
    for new in new_nodes {
        check_name(&current, &new.name, *replace).map_err(|it| precondition(it.to_string()))?;
        approved_by.push(procedure.check_approvals(&add_node_action(new), approvals, 0)?);
        let verified = match verify_node(node, new).await {
            Ok(verified) => verified,
            Err(error) => return Err(procedure.explain_silence(new, error).await),
        };
        let is_member_open = match current.voter_named(&new.name) {
            Some(member) if procedure.is_approved => procedure.is_open(member).await,
            _ => false,
        };
        let request = procedure.admission_request(new, &verified);
        let request = AdmissionRequest { replace: *replace, is_member_open, ..request };
        if procedure.decide_admission(new, &request, approvals)?.0 == Verdict::Done {
            return Ok(());
        }
        verified_nodes.push(verified);
    }
    if !replace && !force {
        let joiners = verified_nodes.iter().map(|it| member_record("", 0, it.description.clone()));
        procedure.check_goal(&current, current.voters().iter().cloned().chain(joiners))?;
    }
    procedure.check_stays(&names)?;
    // The new machines have answered and are approved. Only now are the lost members removed.
    for lost in current.voters().iter().filter(|member| names.contains(&member.name.as_str())) {
        // Another command may have replaced the member while this command waited for a node.
        if !procedure.roster()?.voters().contains(lost) {
            return Err(StepError::Conflict.into());
        }
        // The admission decides about the certificates, since the new machine may have one of them.
        let revoked = CertificateWrites::default();
        procedure.remove_member(&lost.name, None, *accept_audit_loss, revoked).await?;
    }
    let mut joiners = Vec::new();
    for ((new, verified), approved_by) in new_nodes.iter().zip(verified_nodes).zip(approved_by) {
        // Check again, with guards: a second process may be using the same approvals at another
        // member.
        let request = procedure.admission_request(new, &verified);
        let (verdict, guards) = procedure.decide_admission(new, &request, approvals)?;
        let description = verified.description.clone();
        // Do not use the start key: with a join token, the start key derives from the token, and
        // the token may leak later.
        let admission_key = HpkePublicKey::from_bytes(&description.admission_key)
            .map_err(|_| precondition(format!("{} has no key for the root key", new.name)))?;
        let raft_id = match verdict {
            Verdict::Resume { raft_id, .. } => {
                let parameters =
                    [Step::Resume.to_parameter(), ("region", description.region.clone())];
                procedure.commit_step(guards, Vec::new(), &parameters, &[&new.name]).await?;
                raft_id
            }
            Verdict::Admit { .. } => {
                procedure.admit(new, verified, guards, approved_by).await?.log_index.0
            }
            Verdict::Done => continue,
        };
        let mut client = node.dialer.client(&new.name, &new.peer, None, RequiredProof::None)?;
        let domain_id = hosted.domain_id().0.to_vec();
        let root_key = hosted.with_keyring(|keyring| {
            let keyring = keyring.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
            if *keyring.identity_key().keys() != identity {
                return Err(precondition(
                    "the operators got new shares meanwhile, and must approve again",
                ));
            }
            let root = (keyring.root_epoch(), keyring.root());
            let to = (hosted.domain_id(), RaftId(raft_id), JoinKind::Admission);
            let (identity, process) =
                (keyring.identity_key(), (&admission_key, &new.start_code[..]));
            encrypt_root_key(root, to, process, identity, &mut SystemEntropy)
                .map_err(|error| unavailable(error.to_string()))
        })?;
        // Check the admission after the encryption. A concurrent removal of this node deals a new
        // root key, and the removed node must not receive the new key.
        let is_this = |it: &Admission| it.admission_key == description.admission_key;
        if !hosted.admissions()?.admissions.iter().any(is_this) {
            return Err(precondition(format!("{} was removed during its admission", new.name)));
        }
        let request = AdmitRequest { domain_id, raft_id, root_key };
        call(STEP_TIMEOUT, client.admit(request)).await.map_err(|error| {
            let message = format!(
                "{} did not confirm its admission, and may have the root key now: {}",
                new.name,
                unverified_reason(&error)
            );
            // A refusal by the node itself is final. After a broken connection, a retry may help.
            if RequestError::from(error).kind == ErrorKind::FailedPrecondition {
                precondition(message)
            } else {
                unavailable(message)
            }
        })?;
        info!(name = new.name, raft_id, "admitted");
        let added_ms = procedure.change_time_ms();
        joiners.push(Member { added_ms, ..member_record(&new.peer, raft_id, description) });
    }
    promote_to_voters(procedure, joiners).await
}

/// Whether the processes with these start codes are members. An older machine may have the same
/// name and address.
async fn are_members(
    node: &Arc<Node>,
    new_nodes: &[InitMember],
    current: &Roster,
) -> Result<bool, RequestError> {
    for new in new_nodes {
        let member = current.voter_named(&new.name).filter(|it| it.peer == new.peer);
        let Some(member) = member else { return Ok(false) };
        if verify_node(node, new).await?.description.enrolment_key != member.enrolment_key {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Replicates to the admitted nodes as learners, then deals a root key to the enlarged group.
async fn promote_to_voters(
    procedure: &AdminProcedure<'_>,
    joiners: Vec<Member>,
) -> Result<(), RequestError> {
    try_join_all(joiners.iter().map(|joiner| catch_up(procedure, joiner))).await?;
    let (mut next, members_guard) = procedure.roster_with_guard()?;
    let is_member = |new: &Member| next.voter(new.raft_id).is_some();
    if joiners.iter().all(is_member) {
        return Ok(()); // Another attempt of this command, at another node, was faster.
    }
    if let Some(removed) = joiners.iter().find(|new| next.has_removed_key(&new.enrolment_key)) {
        return Err(precondition(format!("{} was removed during its catch-up", removed.name)));
    }
    let must_store = joiners.iter().map(|joiner| RaftId(joiner.raft_id)).collect();
    next.add_voters(joiners);
    let change =
        DealingChange::members_change(procedure.newest_epoch()?, next, members_guard, must_store);
    procedure.deal(DealingChange { is_last_step: true, ..change }).await.map(drop)
}

/// Adds the node `name` at its own request. The join token carries the advance approvals of k
/// operators for the start code.
pub(crate) async fn add_node_with_token(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    name: &str,
    request: JoinRequest,
) -> Result<(), RequestError> {
    let JoinRequest { peer, approvals, retry } = request;
    let mut caller = Caller::node(name);
    caller.retry_of = retry.then(|| caller.request_id.clone());
    let mut procedure = AdminProcedure::new(node, hosted, &caller, AdminAction::AddNodes);
    procedure.set_resources(&[name]);
    let start_code = find_start_code(name, &approvals).unwrap_or_default();
    let new = InitMember { name: name.to_owned(), peer, start_code };
    if let Err(error) = procedure.check_approvals(&add_node_action(&new), &approvals, 0) {
        // Throttle only refusals, so an attacker with the TLS key cannot lock out the node with the
        // approvals.
        check_rate(node, &node.throttles.unseal, &format!("node/{name}"))?;
        procedure.reach(Phase::Authorized);
        procedure.end(Some(&error), Vec::new()).await;
        return Err(permission_denied(error.message));
    }
    // An admission blocks all other membership changes, so the new node must respond first. The
    // guard limits an attacker with approvals and a TLS key to a single place in the queue.
    let _join_guard = JoinGuard::try_acquire(&node.membership.joining, name)
        .ok_or_else(|| unavailable(format!("{name} is being added already")))?;
    procedure.is_approved = true;
    procedure.reach(Phase::Authorized);
    let add = async {
        verify_node(node, &new).await?;
        add_nodes(
            &procedure,
            &AddNodesRequest { nodes: vec![new], approvals, replace: true, ..Default::default() },
        )
        .await
    };
    procedure.run(add).await
}

/// A lock on a node name, against concurrent joins under the same name.
struct JoinGuard<'a>(&'a Mutex<BTreeSet<String>>, &'a str);

impl<'a> JoinGuard<'a> {
    fn try_acquire(names: &'a Mutex<BTreeSet<String>>, name: &'a str) -> Option<Self> {
        let is_new = names.lock().insert(name.to_owned());
        // Dropping a guard releases the name, so create the guard only on success.
        is_new.then(|| Self(names, name))
    }
}

impl Drop for JoinGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().remove(self.1);
    }
}
