//! The two things that a node with a revoked certificate gets: the operators' signed approvals of
//! the domain's recoveries, and the answer that another machine has taken its place.
//!
//! Operators revoke the certificates of a lost region. If its nodes are alive after all, they must
//! still learn that they are left behind, and stop. They ask with `GetNodeInfo`, in every release.

use std::sync::Arc;
use std::time::Instant;

use conclave_planted_bugs::Bug;
use conclave_proto::peer::GetNodeInfoResponse;
use conclave_transport::Connection;
use http::request::Parts;

use crate::hosted::records::OrOmit;
use crate::node::Node;
use crate::node::throttle::Throttle;
use crate::peer::credentials::PeerProof;

/// The whole response for a revoked caller. The listener adds it to the request's extensions.
#[derive(Clone)]
pub(crate) struct RecoveryNotice(pub(crate) GetNodeInfoResponse);

/// The refusal of a status call with a revoked certificate, under the name of a member. The listener
/// adds it to the request's extensions, because only the message tells whether the caller was replaced.
#[derive(Clone)]
pub(crate) struct RevokedCaller(pub(crate) String);

/// Gives notices at the rate for unauthenticated callers.
pub(crate) struct RecoveryNotices(Throttle);

impl RecoveryNotices {
    pub(crate) fn new() -> Self {
        Self(Throttle::for_strangers())
    }

    /// `None` unless the caller is revoked and within its rate, and the domain was ever recovered.
    pub(crate) fn take(&self, node: &Node, head: &Parts) -> Option<RecoveryNotice> {
        if Bug::RevokedNodeServesOn.is_active() {
            return None;
        }
        let caller = &head.extensions.get::<Connection>()?.identity;
        let hosted = node.hosted().filter(|_| node.credentials.statuses.is_revoked(caller))?;
        // An attacker with the TLS key of an old node must not use up the rate of that node.
        let proof = head.extensions.get::<Arc<PeerProof>>()?;
        let was_open = proof.proves_domain(hosted.domain_id());
        self.0.take(&format!("{}/{was_open}", caller.name()), Instant::now()).ok()?;
        let recovery = hosted.roster().or_omit().recovery().to_vec();
        let response = GetNodeInfoResponse { recovery, ..GetNodeInfoResponse::default() };
        (!response.recovery.is_empty()).then_some(RecoveryNotice(response))
    }
}
