//! Detects a removal or a recovery during this node's absence. No leader sends log entries to a
//! removed node, so the node has to query the members.
//!
//! `reconcile::keyring` starts the check periodically, unless the node is sealed (has no keys). In
//! a *recovery*, operators continue the domain on a single node after a loss of quorum. The
//! recovered node has a higher Raft id, and shows the operators' signed approvals as evidence.

use std::sync::Arc;
use std::time::Duration;

use conclave_api::error::{ErrorKind, RequestError};
use conclave_proto::peer::{GetNodeInfoRequest, NodeStatusRequest};
use conclave_proto::v1::SealedCause;
use conclave_seal::{RaftId, SealState, approval};
use conclave_transport::call;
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
    }
}

/// Returns a cause if most other members refuse this node, or if a member was recovered. Only
/// open nodes of the domain count: a thief of TLS keys must not be able to trigger a wipe.
async fn find_removal_reason(node: &Arc<Node>, hosted: &Arc<HostedDomain>) -> Option<SealedCause> {
    let roster = hosted.known_roster().filter(|_| !hosted.is_recovery_pending())?;
    let operators = hosted.operator_key()?;
    let (mut others, mut refusing) = (0, 0);
    for member in roster.voters().iter().filter(|m| m.raft_id != hosted.raft_id().0) {
        others += 1;
        let to = Some((hosted.domain_id(), RaftId(member.raft_id)));
        let required = RequiredProof::Domain(hosted.known_id());
        // A recovery may have added the region of the recovered node.
        let dialer = node.dialer.any_region();
        let Ok(mut client) = dialer.client(&member.name, &member.peer, to, required) else {
            continue;
        };
        let response = call(
            STATUS_TIMEOUT,
            client.node_status(NodeStatusRequest { requester: hosted.raft_id().0 }),
        )
        .await;
        let Err(error) = response else { continue };
        refusing += usize::from(RequestError::from(error).kind == ErrorKind::PermissionDenied);
        if let Ok(info) = call(STATUS_TIMEOUT, client.get_node_info(GetNodeInfoRequest {})).await
            && approval::recovered_raft_id(&info.recovery, hosted.domain_id(), &operators)
                > hosted.raft_id()
        {
            return Some(SealedCause::LeftBehind);
        }
    }
    (refusing * 2 > others).then_some(SealedCause::Removed)
}
