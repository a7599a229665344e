//! Authenticates another node's process by its start code, before the process gets a root key.
//!
//! A TLS certificate is not enough, because an attacker may have copied the node's TLS key. Each
//! process keeps a *start key* in memory only. The *start code* is a salted hash of the public
//! start key and the node's long-term *enrolment key*, and an operator reads the code on the
//! machine. `verify_node` fetches both public keys, checks the keys against the code, and then
//! fetches the node's description with a call encrypted to the start key.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conclave_api::error::{RequestError, invalid, precondition, unavailable};
use conclave_crypto::{HpkePublicKey, SystemEntropy};
use conclave_pki::{Identity, NodeName};
use conclave_proto::peer::{DescribeRequest, GetNodeInfoRequest, NodeDescription};
use conclave_proto::record::Member;
use conclave_proto::v1::InitMember;
use conclave_seal::start_code::{Method, StartCodeError, encrypt_request};
use conclave_seal::{SealKind, SecretFree, StartCode};
use conclave_transport::{CallError, call};

use crate::config::is_host_port;
use crate::node::Node;
use crate::peer::client::{KMS_TEST_TIMEOUT, look_up_peer};
use crate::peer::dialer::RequiredProof;

const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A node's authenticated description, the start key of its process, and its certificate.
pub(crate) struct VerifiedNode {
    pub(crate) description: NodeDescription,
    pub(crate) start_key: HpkePublicKey,
    pub(crate) certificate: Identity,
}

/// Fetches the description of a node, which need not belong to a domain yet. The start code ties
/// the keys in the response to the process inspected by an operator.
pub(crate) async fn verify_node(
    node: &Arc<Node>,
    new: &InitMember,
) -> Result<VerifiedNode, RequestError> {
    let InitMember { name, peer: addr, start_code } = new;
    let expected: StartCode = start_code.parse().map_err(|error| {
        let error: StartCodeError = error;
        invalid(format!("{name}: {error}"))
    })?;
    // These calls fetch public facts. `check_region` then names a foreign region as the cause.
    if let Some(hosted) = node.hosted() {
        hosted.refresh_allowed_regions();
    }
    let looked_up = look_up_peer(addr).await;
    looked_up.map_err(|error| unavailable(format!("{name} at {addr} does not answer: {error}")))?;
    let mut client = node.dialer.any_region().client(name, addr, None, RequiredProof::None)?;
    let info = call(CALL_TIMEOUT, client.get_node_info(GetNodeInfoRequest {})).await;
    let info = info.map_err(|error| unverified_call_failed(new, error))?;
    let keys = [&info.start_key, &info.enrolment_key].map(|key| HpkePublicKey::from_bytes(key));
    let [Ok(start_key), Ok(enrolment_key)] = keys else {
        return Err(precondition(format!("{name} at {addr} answers without proper keys")));
    };
    if !expected.matches_keys((&start_key, &enrolment_key), &info.encrypted_salt) {
        return Err(precondition(format!(
            "this is not the start code of {name} at {addr}. The code changes at each start: read it again on that machine, in /run/conclave/start-code or the configured start_code_file. If it is the same, another machine answers in place of {name}"
        )));
    }
    // The start code authenticates only the keys, so the description needs an encrypted call.
    let refused = |_| precondition(format!("another machine answers in place of {name}"));
    let (encrypted, reply_key) =
        encrypt_request(Method::Describe, &[], &start_key, &mut SystemEntropy).map_err(refused)?;
    let described = client.describe(DescribeRequest { encrypted });
    let described = call(KMS_TEST_TIMEOUT + CALL_TIMEOUT, described).await;
    let described = described.map_err(|error| unverified_call_failed(new, error))?;
    let description = reply_key.decrypt(&described.encrypted).map_err(refused)?;
    let description = NodeDescription::from_plaintext(&description)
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
    // The level of the domain counts. During an upgrade, this node may be newer than the members.
    let needed = node.hosted().map_or(1, |hosted| hosted.feature_level());
    if description.feature_level < needed {
        return Err(precondition(format!(
            "{name} runs an older version; upgrade it first, to a version with feature level {needed}"
        )));
    }
    let seal_level = SealKind::parse(&description.seal).map_or(1, SealKind::feature_level);
    if node.hosted().is_some_and(|hosted| hosted.is_initialized()) && needed < seal_level {
        return Err(precondition(format!(
            "the seal of {name} needs feature level {seal_level}, and the domain has level {needed}; run `conclave upgrade finalize`, or give {name} a seal other than {}",
            description.seal
        )));
    }
    if !description.seal_problem.is_empty() {
        let problem = &description.seal_problem;
        let seal = SealKind::parse(&description.seal).map_or("seal", SealKind::noun);
        return Err(precondition(format!("the {seal} of {name} does not work: {problem}")));
    }
    let certificate = check_region(node, new, &description.region).await?;
    Ok(VerifiedNode { description, start_key, certificate })
}

/// Refuses a node whose certificate names no allowed region, or another region than the node claims.
/// Returns the certificate.
async fn check_region(
    node: &Node,
    new: &InitMember,
    claimed: &str,
) -> Result<Identity, RequestError> {
    let InitMember { name, peer, .. } = new;
    let fetched = tokio::time::timeout(CALL_TIMEOUT, node.dialer.fetch_identity(name, peer)).await;
    let identity = fetched
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .map_err(|error| unavailable(format!("{name} at {peer} does not answer: {error}")))?;
    let certified = identity.region().map_or("", AsRef::as_ref);
    if claimed == certified {
        node.credentials.regions.check_peer(&identity).map_err(|error| {
            precondition(format!(
                "{error}; issue its certificate with an allowed --region, or allow its region with `conclave domain set`"
            ))
        })?;
        return Ok(identity);
    }
    Err(precondition(format!(
        "{name} at {peer} claims another region than {certified:?}, the region in its certificate; check which process answers at that address"
    )))
}

/// Describes a failed call without the error text of the unverified machine. Operators would
/// mistake the text for the advice of a member.
pub(super) fn unverified_reason(error: &CallError) -> String {
    match error.is_from_peer {
        true => format!("refused with {:?}; the log of that node has the reason", error.code),
        false => error.message.clone(),
    }
}

fn unverified_call_failed(
    InitMember { name, peer, .. }: &InitMember,
    error: CallError,
) -> RequestError {
    unavailable(format!(
        "{name} at {peer} does not answer: {}; check that it runs, and that this is its peer port, not its API port",
        unverified_reason(&error)
    ))
}

/// Builds the public record of a member from its description.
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

/// Checks for valid and unique names and addresses.
pub(crate) fn check_nodes(nodes: &[InitMember], max: usize) -> Result<(), RequestError> {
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
