//! `conclave operator init`: creates a domain (a Raft group with its root key) in two calls.
//!
//! *Prepare* authenticates each initial member by its *start code*, which an operator reads on the
//! member's machine. Prepare then generates all keys and Shamir shares in memory, and returns the
//! shares for the operators. *Commit* sends each member the root key and then its share, forms the
//! Raft group, and commits all records in a single transaction.
//!
//! So the operators hold their shares before any data depends on the shares. An interruption before
//! the transaction creates no domain, and the next init starts with empty nodes.

#![expect(clippy::disallowed_methods, reason = "hands out the first root key and shares")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::{
    ErrorKind, RequestError, invalid, outcome_unknown, precondition, unavailable,
};
use conclave_audit::action::AuditAction;
use conclave_crypto::{Entropy, SystemEntropy};
use conclave_input::time::now_ms;
use conclave_kms::Caller;
use conclave_kms::erasure::unwatched_until;
use conclave_proto::Feature;
use conclave_proto::peer::{InitializeRequest, NodeDescription, StoreShareRequest};
use conclave_proto::record::{self, Member};
use conclave_proto::v1::{InitMember, InitPlan, InitShares};
use conclave_replica::PeerNode;
use conclave_seal::membership::{Placement, members_parameter};
use conclave_seal::operator_share::OperatorSplit;
use conclave_seal::start_code::{JoinKind, encrypt_root_key};
use conclave_seal::{DomainInitInput, RaftId, RecoveryKind, SealKind, init_domain};
use conclave_store::{TxnBody, feature_level};
use conclave_transport::call;
use tracing::{info, warn};

use crate::execute::commit::{NextStep, commit_decision};
use crate::execute::system_events::SystemEvent;
use crate::membership::verify::{check_nodes, member_record, unverified_reason, verify_node};
use crate::node::Node;
use crate::node::pending::{InitialMember, PendingInit};
use crate::peer::client::start_lookups;
use crate::peer::dialer::RequiredProof;

/// More nodes can be added after init.
const INITIAL_MEMBERS_MAX: usize = 9;
/// A prepared init is wiped after this time.
const PREPARED_LIFETIME: Duration = Duration::from_secs(600);
/// How long the members may take to respond, elect a leader and commit.
const INIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Deals in memory and gives the operators their shares.
pub(crate) async fn prepare_init(
    node: &Arc<Node>,
    caller: &Caller,
    request: &InitPlan,
) -> Result<InitShares, RequestError> {
    let named = check_members(node, &request.members)?;
    let _admin_lock = node.admin_lock.lock().await;
    check_not_initialized(node)?;
    if let Some(reason) = &node.unseal_disabled {
        return Err(precondition(reason.as_str()));
    }
    let split = OperatorSplit::new(request.threshold, request.shares)
        .map_err(|error| invalid(error.to_string()))?;
    let placement = request.placement.clone().map(|it| record::Placement { changed_ms: 0, ..it });
    let placement = placement.as_ref().map(Placement::parse).transpose();
    let placement = placement.map_err(|error| invalid(error.to_string()))?;

    start_lookups(named.iter().map(|member| member.peer.as_str()));
    let mut initial_members = Vec::new();
    let mut members = Vec::new();
    let mut unfinished = Vec::new();
    let mut supported_levels = Vec::new();
    for (raft_id, member) in (1..).zip(named) {
        let verified = verify_node(node, member).await?;
        if verified.description.initialized {
            return Err(precondition(format!(
                "{} belongs to a domain already; init works once, on empty nodes",
                member.name
            )));
        }
        if !verified.description.domain_id.is_empty() {
            unfinished.push(member.name.as_str());
        }
        if let Some(placement) = &placement {
            check_placed(placement, &verified.description)?;
        }
        supported_levels.push(verified.description.feature_level);
        initial_members.push(InitialMember {
            name: member.name.clone(),
            peer: member.peer.clone(),
            raft_id,
            start_code: member.start_code.clone(),
            start_key: verified.start_key,
        });
        let seal = SealKind::parse(&verified.description.seal)
            .ok_or_else(|| precondition(format!("{} has an unknown seal", member.name)))?;
        members.push((member_record(&member.peer, raft_id, verified.description), seal));
    }
    if !unfinished.is_empty() {
        return Err(precondition(format!(
            "these nodes hold a domain whose initialization was interrupted: {}. Move their data directories aside, restart the nodes, and read the new start codes",
            unfinished.join(", ")
        )));
    }

    let seal_level = members.iter().map(|(_, seal)| seal.feature_level()).max().unwrap_or(1);
    let mut levels = members.iter().zip(&supported_levels);
    if let Some(((old, _), _)) = levels.find(|(_, level)| seal_level > 1 && **level < seal_level) {
        let name = &old.name;
        return Err(precondition(format!(
            "{name} is too old for the seal of another node; upgrade it first"
        )));
    }

    let voters: Vec<Member> = members.iter().map(|(member, _)| member.clone()).collect();
    let mut entropy = SystemEntropy;
    let mut init_id = [0; 16];
    entropy.fill(&mut init_id);
    let input = DomainInitInput {
        domain_name: request.domain.clone(),
        account: request.account.clone(),
        cluster: node.cluster.to_string(),
        members,
        split,
        recovery: RecoveryKind::at_level(supported_levels.iter().copied().min().unwrap_or(1)),
        now_ms: now_ms(),
        creator: caller.principal.clone(),
    };
    let mut domain_init =
        init_domain(&input, &mut entropy).map_err(|error| invalid(error.to_string()))?;
    if supported_levels.iter().all(|level| Feature::Erasure.is_in(*level)) {
        domain_init.writes.push(unwatched_until(0));
    }
    domain_init.writes.extend(feature_level::initial_write(supported_levels));
    domain_init.writes.extend(placement.as_ref().map(Placement::to_write));
    let response = InitShares {
        placement: placement.as_ref().map(|placement| placement.assess(&voters, 0)),
        init_id: init_id.to_vec(),
        operator_shares: domain_init
            .operator_shares
            .iter()
            .map(|s| s.expose().to_owned())
            .collect(),
        audit_verifier_key: domain_init.verifier_key.clone(),
        domain_id: domain_init.keyring.domain().0.to_vec(),
    };
    let pending = PendingInit {
        init_id,
        prepared: Instant::now(),
        initial_members,
        domain_init,
        creator: caller.principal.clone(),
        parameters: match &placement {
            Some(placement) => placement.audit_parameters(&voters),
            None => vec![members_parameter(&voters)],
        },
    };
    *lock_pending(node) = Some(pending);
    // Wipe the dealt keys if no commit follows.
    let node = Arc::downgrade(node);
    tokio::spawn(async move {
        tokio::time::sleep(PREPARED_LIFETIME).await;
        if let Some(node) = node.upgrade() {
            let mut pending = lock_pending(&node);
            pending.take_if(|pending| pending.init_id == init_id);
        }
    });
    Ok(response)
}

/// Forms the group, delivers the shares and commits the domain's first txn.
pub(crate) async fn commit_init(
    node: &Arc<Node>,
    caller: &Caller,
    init_id: &[u8],
) -> Result<(), RequestError> {
    let _admin_lock = node.admin_lock.lock().await;
    check_not_initialized(node)?;
    let pending = lock_pending(node).take_if(|pending| {
        pending.init_id == init_id
            && pending.prepared.elapsed() < PREPARED_LIFETIME
            && pending.creator == caller.principal
    });
    let Some(pending) = pending else {
        return Err(precondition(
            "no such init is prepared here; run `conclave operator init` again",
        ));
    };
    let keyring = &pending.domain_init.keyring;
    let domain_id = keyring.domain();
    for member in &pending.initial_members {
        let mut client =
            node.dialer.client(&member.name, &member.peer, None, RequiredProof::None)?;
        let (root, to) = ((keyring.root_epoch(), keyring.root()), RaftId(member.raft_id));
        let process = (&member.start_key, &member.start_code[..]);
        let root_key = encrypt_root_key(
            root,
            (domain_id, to, JoinKind::Init),
            process,
            keyring.identity_key(),
            &mut SystemEntropy,
        );
        let request = InitializeRequest {
            root_key: root_key.map_err(|error| unavailable(error.to_string()))?,
            domain_id: domain_id.0.to_vec(),
            raft_id: member.raft_id,
        };
        call(INIT_TIMEOUT, client.initialize(request))
            .await
            .map_err(|error| member_failed(member, &unverified_reason(&error)))?;
    }
    // Do not use the node's own root keys: an attacker with the start code may have given this empty node
    // a root key.
    let dialer = node.dialer.with_root(keyring.root_epoch(), keyring.root().duplicate());
    for member in &pending.initial_members {
        let raft_id = RaftId(member.raft_id);
        let delivery = pending
            .domain_init
            .deliveries
            .iter()
            .find(|delivery| delivery.to == raft_id)
            .ok_or_else(|| unavailable("a member has no node share"))?;
        let request: StoreShareRequest = delivery.to_request(&pending.domain_init.plan());
        // Only the process with the start code has the root key by now.
        let target = Some((domain_id, raft_id));
        let mut client = dialer.client(&member.name, &member.peer, target, RequiredProof::Open)?;
        call(INIT_TIMEOUT, client.store_share(request))
            .await
            .map_err(|error| member_failed(member, &error.message))?;
    }

    let hosted = node.require_hosted()?;
    let nodes: BTreeMap<u64, PeerNode> = pending
        .initial_members
        .iter()
        .map(|f| (f.raft_id, PeerNode { name: f.name.clone(), peer: f.peer.clone() }))
        .collect();
    hosted
        .replica
        .initialize(nodes)
        .await
        .map_err(|error| unavailable(format!("the group cannot be formed: {error}")))?;

    let initial_members =
        pending.initial_members.iter().map(|member| member.name.clone()).collect();
    let parameters = pending.parameters.clone();
    let event = SystemEvent {
        parameters,
        ..SystemEvent::by(caller, AuditAction::Init.name(), initial_members)
    };
    let mut records = Some((pending.domain_init.guards(), pending.domain_init.writes.clone()));
    let txn = |now_ms| {
        let first = || precondition("another init came first");
        let (guards, writes) = records.take().ok_or_else(first)?;
        let entry = event.entry(&node.name, &node.region, now_ms);
        let body = TxnBody::new(now_ms, keyring.encrypt_entry(&entry, &mut SystemEntropy));
        Ok(NextStep::Commit(TxnBody { guards, writes, ..body }, ()))
    };
    match commit_decision(&hosted, None, Instant::now() + INIT_TIMEOUT, txn).await {
        Ok(_) => {
            info!(domain = %domain_id, initial_members = pending.initial_members.len(), "domain initialized");
            Ok(())
        }
        Err(error) if error.kind == ErrorKind::FailedPrecondition => Err(error),
        Err(error) => {
            let reason = error.message;
            warn!(reason, "init was not committed in time: check `conclave operator status`");
            Err(outcome_unknown(format!(
                "{reason}; look at `conclave operator status`: if the domain is not initialized, run `conclave operator init` again"
            )))
        }
    }
}

fn check_members<'a>(
    node: &Node,
    members: &'a [InitMember],
) -> Result<&'a [InitMember], RequestError> {
    check_nodes(members, INITIAL_MEMBERS_MAX)?;
    let Some(own) = members.iter().find(|member| member.name == node.name) else {
        return Err(invalid(format!(
            "this node, {}, must be among the members: call one of them",
            node.name
        )));
    };
    // Check the code of this node locally. Any caller can encrypt a request to this process, and
    // the address given for this member may lead to another machine.
    if !own.start_code.parse().is_ok_and(|code| node.start_keys().code.ct_eq(&code)) {
        return Err(precondition(format!(
            "this is not the start code of {}; read the code again on its machine",
            node.name
        )));
    }
    Ok(members)
}

fn check_placed(placement: &Placement, node: &NodeDescription) -> Result<(), RequestError> {
    let NodeDescription { name, region, feature_level, .. } = node;
    if !Feature::Regions.is_in(*feature_level) {
        return Err(precondition(format!("{name} is too old for --regions; upgrade it first")));
    }
    placement.check(name, region).map_err(|error| {
        precondition(format!("{error}; correct --regions, or issue the certificate with --region"))
    })
}

fn check_not_initialized(node: &Node) -> Result<(), RequestError> {
    if node.hosted().is_some_and(|hosted| hosted.is_initialized()) {
        return Err(precondition(
            "this node belongs to a domain already; init works once, on empty nodes",
        ));
    }
    Ok(())
}

fn member_failed(member: &InitialMember, reason: &str) -> RequestError {
    unavailable(format!("{} at {}: {reason}", member.name, member.peer))
}

fn lock_pending(node: &Node) -> parking_lot::MutexGuard<'_, Option<PendingInit>> {
    node.membership.pending_init.lock()
}
