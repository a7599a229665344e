//! The beginning of a domain, in two calls.
//!
//! *Prepare* deals everything in memory and hands the operators their shares; *commit* forms the
//! Raft group, gives every founder its wrapped share, and commits all records in one txn. So the
//! operators hold their shares before anything exists that needs them, and a founding that breaks
//! off before that txn has founded nothing: the next one begins with empty nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_crypto::{Entropy, HpkePublicKey, SystemEntropy};
use conclave_kms::Caller;
use conclave_pki::NodeName;
use conclave_proto::peer::{
    DescribeRequest, FoundRequest, HelloRequest, NodeDescription, StoreShareRequest,
};
use conclave_proto::record::Member;
use conclave_proto::v1::{InitMember, InitPlan, InitShares};
use conclave_replica::PeerNode;
use conclave_seal::operator_share::OperatorSplit;
use conclave_seal::start_code::{Method, StartCodeError, Way, encrypt_request, encrypt_root_key};
use conclave_seal::{FoundingInput, RaftId, SealKind, StartCode, found};
use conclave_store::{Revision, TxnBody};
use futures::TryFutureExt;
use prost::Message;
use tonic::{Code, Status};
use tracing::{info, warn};

use crate::config::is_host_port;
use crate::dialer::RequiredProof;
use crate::executor::{self, Committed, NextStep};
use crate::meta::{invalid, outcome_unknown, precondition, unavailable};
use crate::node::Node;
use crate::peer;
use crate::pending::{InitialMember, PendingInit};
use crate::system_events::SystemEvent;

/// Founders at most; more nodes can be added later.
const INITIAL_MEMBERS_MAX: usize = 9;
/// A prepared founding is forgotten after this long.
const PREPARED_LIFETIME: Duration = Duration::from_secs(600);
/// How long the founders may take to answer, elect a leader and commit.
const INIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Deals in memory and gives the operators their shares.
pub(crate) async fn prepare_init(
    node: &Arc<Node>,
    caller: &Caller,
    request: &InitPlan,
) -> Result<InitShares, Status> {
    let _admin_lock = node.admin_lock.lock().await;
    check_not_initialized(node)?;
    if let Some(reason) = &node.unseal_disabled {
        return Err(precondition(reason.as_str()));
    }
    let split = OperatorSplit::new(request.threshold, request.shares)
        .map_err(|error| invalid(error.to_string()))?;
    let named = check_members(node, &request.members)?;

    let mut initial_members = Vec::new();
    let mut members = Vec::new();
    let mut unfinished = Vec::new();
    for (raft_id, member) in (1..).zip(named) {
        let verified = verify_node(node, member).await?;
        if verified.description.founded {
            return Err(precondition(format!(
                "{} belongs to a domain already; founding works once, on empty nodes",
                member.name
            )));
        }
        if !verified.description.domain_id.is_empty() {
            unfinished.push(member.name.as_str());
        }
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
            "these nodes hold a domain whose initialization broke off: {}. Move their data folders aside, restart the nodes, and read the new start codes",
            unfinished.join(", ")
        )));
    }

    let mut entropy = SystemEntropy;
    let mut init_id = [0; 16];
    entropy.fill(&mut init_id);
    let input = FoundingInput {
        domain_name: request.domain.clone(),
        account: request.account.clone(),
        cluster: node.cluster.to_string(),
        members,
        split,
        now_ms: wall_clock_ms(),
        creator: caller.principal.clone(),
    };
    let founding = found(&input, &mut entropy).map_err(|error| invalid(error.to_string()))?;
    let response = InitShares {
        init_id: init_id.to_vec(),
        operator_shares: founding.operator_shares.iter().map(|s| s.expose().to_owned()).collect(),
        audit_verifier_key: founding.verifier_key.clone(),
        domain_id: founding.keyring.domain().0.to_vec(),
    };
    let pending = PendingInit {
        init_id,
        prepared: Instant::now(),
        initial_members,
        founding,
        creator: caller.principal.clone(),
    };
    *lock_pending(node) = Some(pending);
    // What was dealt must not stay in memory if nobody commits it.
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
) -> Result<(String, Revision), Status> {
    let _admin_lock = node.admin_lock.lock().await;
    check_not_initialized(node)?;
    let pending = lock_pending(node).take_if(|pending| {
        pending.init_id == init_id
            && pending.prepared.elapsed() < PREPARED_LIFETIME
            && pending.creator == caller.principal
    });
    let Some(pending) = pending else {
        return Err(precondition(
            "no such founding is prepared here; run `conclave operator init` again",
        ));
    };
    let keyring = &pending.founding.keyring;
    let domain_id = keyring.domain();
    for member in &pending.initial_members {
        let mut client = peer::unproven_client(node, &member.name, &member.peer, None)?;
        let (root, to) = ((keyring.root_epoch(), keyring.root()), RaftId(member.raft_id));
        let process = (&member.start_key, &member.start_code[..]);
        let root_key = encrypt_root_key(
            root,
            (domain_id, to, Way::Founding),
            process,
            keyring.identity_key(),
            &mut SystemEntropy,
        );
        let request = FoundRequest {
            root_key: root_key.map_err(|error| unavailable(error.to_string()))?,
            domain_id: domain_id.0.to_vec(),
            raft_id: member.raft_id,
        };
        peer::call(INIT_TIMEOUT, client.found(request))
            .await
            .map_err(|status| member_failed(member, &status))?;
    }
    // Not the node's own root keys: a thief of the start code may have given this empty node a root key.
    let dialer = node.dialer.with_root(keyring.root_epoch(), keyring.root().duplicate());
    for member in &pending.initial_members {
        let raft_id = RaftId(member.raft_id);
        let delivery = pending
            .founding
            .deliveries
            .iter()
            .find(|delivery| delivery.to == raft_id)
            .ok_or_else(|| unavailable("a founder was dealt no share"))?;
        let request: StoreShareRequest = delivery.to_request(&pending.founding.plan());
        // Only the process with the start code has the root key by now.
        let target = Some((domain_id, raft_id));
        let mut client =
            peer::client_through(&dialer, &member.name, &member.peer, target, RequiredProof::Open)?;
        peer::call(INIT_TIMEOUT, client.store_share(request))
            .await
            .map_err(|status| member_failed(member, &status))?;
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
    let event = SystemEvent::by(caller, "Init", initial_members);
    let mut records = Some((pending.founding.guards(), pending.founding.writes.clone()));
    let txn = |now_ms| {
        let first = || precondition("another founding came first");
        let (guards, writes) = records.take().ok_or_else(first)?;
        let entry = event.entry(&node.name, &node.config.region, now_ms);
        let body = TxnBody::new(now_ms, keyring.seal_entry(&entry, &mut SystemEntropy));
        Ok(NextStep::Commit(TxnBody { guards, writes, ..body }, ()))
    };
    match executor::commit_decision(&hosted, Instant::now() + INIT_TIMEOUT, txn).await {
        Ok(Committed { revision, .. }) => {
            info!(domain = %domain_id, initial_members = pending.initial_members.len(), "domain founded");
            Ok((pending.founding.verifier_key.clone(), revision))
        }
        Err(status) if status.code() == Code::FailedPrecondition => Err(status),
        Err(status) => {
            let reason = status.message();
            warn!(reason, "founding was not committed in time");
            Err(outcome_unknown(format!(
                "{reason}; look at `conclave operator status`: if the domain is not initialized, run `conclave operator init` again"
            )))
        }
    }
}

/// What a node says about itself, and the start key of its process.
pub(crate) struct VerifiedNode {
    pub(crate) description: NodeDescription,
    pub(crate) start_key: HpkePublicKey,
}

/// What a node says about itself before it belongs to a domain. The start code proves that the keys in the
/// answer belong to the process that a person has looked at.
pub(crate) async fn verify_node(
    node: &Arc<Node>,
    new: &InitMember,
) -> Result<VerifiedNode, Status> {
    let InitMember { name, peer: addr, start_code } = new;
    let expected: StartCode = start_code.parse().map_err(|error| {
        let error: StartCodeError = error;
        invalid(format!("{name}: {error}"))
    })?;
    let mut client = peer::unproven_client(node, name, addr, None)?;
    let info = call_unproven(new, client.hello(HelloRequest {})).await?;
    let keys = [&info.start_key, &info.enrolment_key].map(|key| HpkePublicKey::from_bytes(key));
    let [Ok(start_key), Ok(enrolment_key)] = keys else {
        return Err(precondition(format!("{name} at {addr} answers without proper keys")));
    };
    if !expected.is_of((&start_key, &enrolment_key), &info.encrypted_salt) {
        return Err(precondition(format!(
            "this is not the start code of {name} at {addr}. The code changes at each start: read it again on that machine, in /run/conclave/start-code or the configured start_code_file. If it is the same, another machine answers in place of {name}"
        )));
    }
    // The code vouches for the keys only, so the process itself must say the rest.
    let refused = |_| precondition(format!("another machine answers in place of {name}"));
    let (encrypted, reply_key) =
        encrypt_request(Method::Describe, &[], &start_key, &mut SystemEntropy).map_err(refused)?;
    let described = client.describe(DescribeRequest { encrypted });
    let described = call_unproven(new, described).await?;
    let description = reply_key.decrypt(&described.encrypted).map_err(refused)?;
    let description = NodeDescription::decode(description.expose())
        .map_err(|error| precondition(format!("{name} cannot be understood: {error}")))?;
    if description.enrolment_key != info.enrolment_key {
        return Err(precondition(format!("another machine answers in place of {name}")));
    }
    if description.name != *name || description.cluster != node.cluster.as_ref() {
        return Err(precondition(format!(
            "{addr} is {} of cluster {}",
            description.name, description.cluster
        )));
    }
    if description.feature_level < conclave_store::FEATURE_LEVEL {
        return Err(precondition(format!("{name} runs an older version; upgrade it first")));
    }
    Ok(VerifiedNode { description, start_key })
}

/// Calls an unproven machine, and drops the machine's error text. Operators would take the text for a member's advice.
async fn call_unproven<T>(
    InitMember { name, peer, .. }: &InitMember,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    let call = call.map_err(|status| match status.source() {
        // Only an error of the connection has a source.
        Some(_) => status,
        None => unavailable(format!("refused with {:?}", status.code())),
    });
    let answer = peer::call(Duration::from_secs(5), call).await;
    answer.map_err(|it| unavailable(format!("{name} at {peer} does not answer: {}", it.message())))
}

/// The public record of a member, from what it said of itself.
pub(crate) fn member_record(peer: &str, raft_id: u64, description: NodeDescription) -> Member {
    Member {
        raft_id,
        name: description.name,
        peer: peer.to_owned(),
        api: description.api,
        region: description.region,
        zone: description.zone,
        enrolment_key: description.enrolment_key,
        ..Member::default()
    }
}

/// Names and addresses that can be nodes', each once.
pub(crate) fn check_nodes(nodes: &[InitMember], max: usize) -> Result<(), Status> {
    if nodes.is_empty() || nodes.len() > max {
        return Err(invalid(format!("name 1 to {max} nodes, as NAME=HOST:PORT")));
    }
    let (mut names, mut addrs) = (BTreeSet::new(), BTreeSet::new());
    for node in nodes {
        if node.name.parse::<NodeName>().is_err() || !is_host_port(&node.peer) {
            return Err(invalid(format!("{}={} is not NAME=HOST:PORT", node.name, node.peer)));
        }
        if !names.insert(&node.name) || !addrs.insert(&node.peer) {
            return Err(invalid(format!("{}={} is given twice", node.name, node.peer)));
        }
    }
    Ok(())
}

fn check_members<'a>(node: &Node, members: &'a [InitMember]) -> Result<&'a [InitMember], Status> {
    check_nodes(members, INITIAL_MEMBERS_MAX)?;
    if !members.iter().any(|member| member.name == node.name) {
        return Err(invalid(format!(
            "this node, {}, must be among the members: call one of them",
            node.name
        )));
    }
    Ok(members)
}

fn check_not_initialized(node: &Node) -> Result<(), Status> {
    if node.hosted().is_some_and(|hosted| hosted.is_initialized()) {
        return Err(precondition(
            "this node belongs to a domain already; founding works once, on empty nodes",
        ));
    }
    Ok(())
}

fn member_failed(member: &InitialMember, status: &Status) -> Status {
    unavailable(format!("{} at {}: {}", member.name, member.peer, status.message()))
}

fn wall_clock_ms() -> u64 {
    let since =
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

fn lock_pending(node: &Node) -> std::sync::MutexGuard<'_, Option<PendingInit>> {
    node.pending_init.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
