//! The record of an open approval request, a child of the requester's principal.

use conclave_crypto::Secret;
use conclave_proto::audit::{Approval, ApprovalStatement};
use conclave_proto::record;
use conclave_seal::SecretFree;
use prost::Message;

use super::encoding::RecordError;

/// The maximum number of open approval requests per principal.
pub(crate) const APPROVALS_MAX: usize = 16;

#[derive(Debug, Clone)]
pub(crate) struct ApprovalRecord {
    /// The decoded form of `approval.statement`.
    pub(crate) statement: ApprovalStatement,
    pub(crate) approval: Approval,
    /// The policies that the statement names by SHA-256.
    pub(crate) documents: Vec<String>,
    /// The number of approvers that the policies required when the record was created.
    pub(crate) needed: u32,
    /// The circumstances of the signatures.
    pub(crate) consents: Vec<record::Consent>,
    /// Whether another operator or key administrator must approve.
    pub(crate) needs_second_person: bool,
    /// The digests of the unused steps of a plan. Empty until the plan begins.
    pub(crate) steps: Vec<Vec<u8>>,
    /// How often the rights that the request gives had been taken away when it was opened.
    pub(crate) removals: u64,
}

impl ApprovalRecord {
    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        let record::ApprovalRequest {
            approval,
            documents,
            needed,
            consents,
            needs_second_person,
            steps,
            removals,
        } = SecretFree::from_plaintext(plaintext)?;
        let approval = approval.unwrap_or_default();
        let statement = Message::decode(approval.statement.as_slice())?;
        Ok(Self {
            statement,
            approval,
            documents,
            needed,
            consents,
            needs_second_person,
            steps,
            removals,
        })
    }

    pub(crate) fn encode(self) -> Secret {
        let Self {
            approval,
            documents,
            needed,
            consents,
            needs_second_person,
            steps,
            removals,
            ..
        } = self;
        let approval = Some(approval);
        let stored = record::ApprovalRequest {
            approval,
            documents,
            needed,
            consents,
            needs_second_person,
            steps,
            removals,
        };
        Secret::from_vec(stored.encode_to_vec())
    }

    pub(crate) fn is_expired(&self, now_ms: u64) -> bool {
        self.statement.expires_ms <= now_ms
    }
}
