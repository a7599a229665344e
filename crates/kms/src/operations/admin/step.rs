//! Commits a step of an administrative procedure, for example adding a node.

use std::collections::BTreeMap;

use conclave_store::{GuardDigest, RecordId, Write};

use crate::engine::request::{Request, RequestKind, compute_fingerprint};
use crate::operations::prelude::*;

/// A step of an administrative procedure, prepared by the server. The step's writes and the audit
/// entry go into a single transaction.
#[derive(Debug)]
pub struct AdminStep {
    /// The action to authorize.
    pub action: AdminAction,
    /// The affected nodes, for the audit entry.
    pub resources: Vec<String>,
    /// Names and values for the audit entry, in any order.
    pub parameters: Vec<(String, String)>,
    /// The records read by the server. If a record has changed since, the step is refused with
    /// [`Refusal::Conflict`].
    pub guards: BTreeMap<RecordId, Option<GuardDigest>>,
    /// The writes of the step. The server has already encrypted all records of non-public kinds.
    pub writes: Vec<Write>,
}

/// The administrative procedures open to operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum AdminAction {
    AddNodes,
    RemoveNode,
    SealNode,
    ChangeSeal,
    DrainNode,
    UndrainNode,
    RotateRoot,
    ExcludeNode,
    DealOperatorShares,
}

impl From<AdminAction> for Action {
    fn from(action: AdminAction) -> Self {
        match action {
            AdminAction::AddNodes => Self::AddNodes,
            AdminAction::RemoveNode => Self::RemoveNode,
            AdminAction::SealNode => Self::SealNode,
            AdminAction::ChangeSeal => Self::ChangeSeal,
            AdminAction::DrainNode => Self::DrainNode,
            AdminAction::UndrainNode => Self::UndrainNode,
            AdminAction::RotateRoot => Self::RotateRoot,
            AdminAction::ExcludeNode => Self::ExcludeNode,
            AdminAction::DealOperatorShares => Self::DealOperatorShares,
        }
    }
}

impl Request {
    /// Wraps a step approved by k operators, bypassing the role check. Verify the signatures first.
    pub fn approved(step: AdminStep) -> Self {
        Self(RequestKind::Approved(Box::new(step)))
    }

    /// Wraps a step that commits once per request id. A retry gets the revision of the first
    /// attempt.
    pub fn idempotent(step: AdminStep) -> Self {
        let fingerprint = compute_fingerprint(step.action(), step.resources.join("\0").as_bytes());
        Self(RequestKind::Write(Box::new(step), fingerprint))
    }
}

impl From<AdminStep> for Request {
    fn from(step: AdminStep) -> Self {
        Self::read(step)
    }
}

impl Operation for AdminStep {
    fn action(&self) -> Action {
        self.action.into()
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        for resource in &self.resources {
            audit.add_resource(resource.clone());
        }
        audit.put_all("", &self.parameters);
    }
}

impl ReadOperation for AdminStep {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        for (record, read) in &self.guards {
            if txn.reads.guard(*record) != *read {
                return Err(Refusal::Conflict.into());
            }
        }
        txn.write_all(&self.writes);
        Ok(Response::Done)
    }
}

impl WriteOperation for AdminStep {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        ReadOperation::perform(self, txn)?;
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::Done
    }
}
