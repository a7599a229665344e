//! Decides whether a recovery has left a node behind.
//!
//! In a *recovery*, operators continue the domain on a single node, and k of them sign an approval
//! that names this node. A node of the old group stops when it sees these signatures.

use conclave_proto::seal::{Approval, SignedApproval};
use prost::Message;

use super::roster::{RECOVERY_APPROVALS_MAX, Roster};
use crate::ids::{DomainId, RaftId};
use crate::operator::OperatorKeyRecord;
use crate::operator::approval::{self, Action};

/// What a node knows about itself, to judge the recoveries that other nodes show.
#[derive(Debug)]
pub struct RecoveryCheck {
    domain: DomainId,
    raft_id: RaftId,
    operators: OperatorKeyRecord,
    /// The time of the recovery that has founded the node's group. `None` without a recovery, and
    /// for a new node, whose records may be older than this recovery.
    own_recovery_ms: Option<u64>,
}

impl RecoveryCheck {
    /// `roster` and `operators` are the records of the node `raft_id`.
    pub fn new(
        domain: DomainId,
        raft_id: RaftId,
        roster: &Roster,
        operators: OperatorKeyRecord,
    ) -> Self {
        let recovery_ms = Some(roster.last_recovery().time_ms).filter(|time_ms| *time_ms != 0);
        let own_recovery_ms = roster.voter(raft_id.0).and(recovery_ms);
        Self { domain, raft_id, operators, own_recovery_ms }
    }

    /// The id that every node with a valid recovery can prove.
    pub fn oldest_valid_id(&self) -> DomainId {
        self.operators.generations().last().unwrap_or(&self.operators).identity.domain()
    }

    /// Whether k operators have approved a recovery after the one of this node's group. Such
    /// approvals never expire. Replaced operator shares count only while they still open a member.
    pub fn is_left_behind(&self, approvals: &[SignedApproval]) -> bool {
        let approvals = &approvals[..approvals.len().min(RECOVERY_APPROVALS_MAX)];
        // All operators sign the same bytes, so no single approval can change the time.
        let mut recoveries = approvals.chunk_by(|one, next| one.approval == next.approval);
        recoveries.any(|signatures| self.is_later_recovery(signatures))
    }

    fn is_later_recovery(&self, signatures: &[SignedApproval]) -> bool {
        let signed = signatures.first().map(|signed| Approval::decode(&signed.approval[..]));
        let Some(Ok(Approval { signed_ms, action: Some(action), .. })) = signed else {
            return false;
        };
        let Action::RecoverDomain(recovered) = &action else { return false };
        // Two recoveries from the same backup have random Raft ids. Clients go by the time too.
        let is_later = match self.own_recovery_ms {
            Some(own_ms) => signed_ms > own_ms,
            None => recovered.raft_id > self.raft_id.0,
        };
        let is_approved = |operators| {
            approval::check(&action, signatures, self.domain, operators, (0, signed_ms)).is_ok()
        };
        is_later && self.operators.generations().any(is_approved)
    }
}
