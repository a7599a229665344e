//! Detects a removal or a recovery during this node's absence. No leader sends log entries to a
//! removed node, so the node has to query the members.
//!
//! `reconcile::keyring` starts the check periodically, unless the node is sealed (has no keys). In
//! a *recovery*, operators continue the domain on a single node after a loss of quorum. The
//! nodes of the new group show the operators' signed approvals as evidence.
//!
//! An old group that was cut off stops even if either group has changed since:
//!
//! | since the cut | why the old group still stops |
//! |---|---|
//! | the new group has revoked the old nodes | A revoked node gets the approvals and nothing else: 20 times, and then every 30 s. Its calls are audited as refusals. |
//! | the old group has revoked the promoted node | The question ignores revocations and allowed regions. |
//! | either group has renewed certificates | With a proof of any identity key of the domain, the question needs no record of the certificate. |
//! | the old group has removed the standby | Under the goal `standby`, a voter that was silent at its removal is asked for another 30 days. |
//! | the new group has new operator shares, or was recovered again | The record keeps the newest 64 approvals, and the identity keys form a chain. |
//! | the old group has new operator shares | The previous shares count while the missing standby still needs them. |

use std::sync::Arc;
use std::time::Duration;

use conclave_api::error::{ErrorKind, RequestError};
use conclave_proto::peer::{GetNodeInfoRequest, NodeStatusRequest};
use conclave_proto::record::Member;
use conclave_proto::v1::SealedCause;
use conclave_seal::membership::RecoveryCheck;
use conclave_seal::{RaftId, SealState};
use conclave_transport::call;
use futures::future::join_all;
use tracing::warn;

use crate::hosted::HostedDomain;
use crate::hosted::status_texts::{LEFT_BEHIND, REMOVED};
use crate::node::Node;
use crate::peer::client::STATUS_TIMEOUT;
use crate::peer::dialer::RequiredProof;

/// How often the node checks its membership with the other nodes.
pub(super) const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Wipes all keys if the node is no longer a member. A refusal must repeat after a pause, because a
/// freshly started member may not know the current members yet.
pub(super) async fn seal_if_removed(node: &Arc<Node>, hosted: &Arc<HostedDomain>) {
    let mut cause = find_removal_reason(node, hosted).await;
    if cause == Some(SealedCause::Removed) {
        tokio::time::sleep(REMOVAL_CHECK_INTERVAL).await;
        cause = find_removal_reason(node, hosted).await;
    }
    if let Some(cause) = cause
        && hosted.seal().state() != SealState::Sealed
    {
        let reason = if cause == SealedCause::Removed { REMOVED } else { LEFT_BEHIND };
        warn!(reason, "all keys wiped");
        node.wipe_by_operator(hosted);
        hosted.set_obstacle(cause, reason);
        node.publish_start_code().await;
    }
}

/// Returns a cause if most other members refuse this node, or if a member was recovered. Only
/// open nodes of the domain count: an attacker with TLS keys must not be able to trigger a wipe.
async fn find_removal_reason(node: &Arc<Node>, hosted: &Arc<HostedDomain>) -> Option<SealedCause> {
    // Only readable records can prove a removal.
    let (Ok(roster), Ok(operator)) = (hosted.known_roster(), hosted.operator_key()) else {
        return None;
    };
    let roster = roster.filter(|_| !hosted.is_recovery_pending())?;
    let recoveries = RecoveryCheck::new(hosted.domain_id(), hosted.raft_id(), &roster, operator?);
    let mut voters = Vec::new();
    for member in roster.voters().iter().filter(|it| it.raft_id != hosted.raft_id().0) {
        voters.push(ask_voter(node, hosted, &recoveries, member));
    }
    let mut removed = Vec::new();
    for silent in roster.silent_voters(hosted.replica.own_clock_ms()) {
        removed.push(shows_later_recovery(node, &recoveries, &silent.name, &silent.peer));
    }
    let (answers, recovered) = tokio::join!(join_all(voters), join_all(removed));
    if answers.contains(&MembershipReport::LeftBehind) || recovered.contains(&true) {
        return Some(SealedCause::LeftBehind);
    }
    let refusing = answers.iter().filter(|answer| **answer == MembershipReport::Refused).count();
    (refusing * 2 > answers.len()).then_some(SealedCause::Removed)
}

/// What another voter says about this node's membership.
#[derive(PartialEq, Eq)]
enum MembershipReport {
    /// The voter accepts this node, or is silent.
    NoObjection,
    Refused,
    LeftBehind,
}

async fn ask_voter(
    node: &Node,
    hosted: &HostedDomain,
    recoveries: &RecoveryCheck,
    member: &Member,
) -> MembershipReport {
    let to = Some((hosted.domain_id(), RaftId(member.raft_id)));
    let required = RequiredProof::Domain(hosted.known_id());
    let dialer = node.dialer.any_region();
    let Ok(mut client) = dialer.client(&member.name, &member.peer, to, required) else {
        return MembershipReport::NoObjection;
    };
    let request = NodeStatusRequest { requester: hosted.raft_id().0, is_survey: false };
    // A node of a later group has another Raft id, and so refuses the call.
    let Err(error) = call(STATUS_TIMEOUT, client.node_status(request)).await else {
        return MembershipReport::NoObjection;
    };
    if shows_later_recovery(node, recoveries, &member.name, &member.peer).await {
        MembershipReport::LeftBehind
    } else if RequestError::from(error).kind == ErrorKind::PermissionDenied {
        MembershipReport::Refused
    } else {
        MembershipReport::NoObjection
    }
}

/// A recovery may have added the region of the asked node, and this group may have revoked its
/// certificate during a cut. The operators' signatures outrank both.
async fn shows_later_recovery(
    node: &Node,
    recoveries: &RecoveryCheck,
    name: &str,
    peer: &str,
) -> bool {
    let required = RequiredProof::Domain(recoveries.oldest_valid_id());
    let Ok(mut client) = node.dialer.any_certificate().client(name, peer, None, required) else {
        return false;
    };
    let info = call(STATUS_TIMEOUT, client.get_node_info(GetNodeInfoRequest {})).await;
    info.is_ok_and(|info| recoveries.is_left_behind(&info.recovery))
}
