//! Commits a step of an administrative procedure, for example adding a node.
//!
//! The server runs the procedure: it reads records, computes the writes of the next step, and wraps
//! both in an [`AdminStep`]. This module adds the authorization and the audit entry, and refuses
//! the step if a record has changed since the server read it. A step becomes a request in one of
//! three ways:
//!
//! - `Request::from` checks the caller's roles.
//! - `Request::idempotent` checks the roles too, and commits only once per request id.
//! - `Request::approved` skips the role check.

use std::collections::BTreeMap;

use conclave_store::{GuardDigest, RecordId, Write};

use crate::engine::request::{Request, RequestKind, compute_fingerprint};
use crate::model::action::AdminAction;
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
    /// The digests of the records read by the server, with `None` for an absent record. If a record
    /// has changed since, the step is refused with [`Refusal::Conflict`].
    pub guards: BTreeMap<RecordId, Option<GuardDigest>>,
    /// The writes of the step, stored as given. The server has already encrypted all records that
    /// need encryption.
    pub writes: Vec<Write>,
}

impl Request {
    /// Wraps a step approved by enough holders of Shamir shares of the operator key. The request
    /// bypasses the role check, so verify the approval first.
    pub fn approved(step: AdminStep) -> Self {
        Self::internal(RequestKind::Approved(Box::new(step)))
    }

    /// Wraps a step that commits once per request id. A retry gets the log position of the first
    /// attempt, and [`Response::Began`] with the `share_epoch` of the first attempt. The share
    /// epoch is the number of the newest root key.
    pub fn idempotent(step: AdminStep, share_epoch: u64) -> Self {
        let fingerprint = compute_fingerprint(step.action(), step.resources.join("\0").as_bytes());
        Self::internal(RequestKind::Write(Box::new(FirstStep { step, share_epoch }), fingerprint))
    }

    /// Wraps a step whose audit entry has the action `name`. A denial keeps the step's action,
    /// which is the missing permission.
    pub fn audited_as(step: AdminStep, name: &'static str) -> Self {
        Self::internal(RequestKind::Read(Box::new(RenamedStep { step, name })))
    }
}

impl From<AdminStep> for Request {
    fn from(step: AdminStep) -> Self {
        Self::internal(RequestKind::Read(Box::new(step)))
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

/// See [`Request::audited_as`].
#[derive(Debug)]
struct RenamedStep {
    step: AdminStep,
    name: &'static str,
}

impl Operation for RenamedStep {
    fn action(&self) -> Action {
        self.step.action()
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.step.describe(audit);
    }
}

impl ReadOperation for RenamedStep {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        self.name.clone_into(&mut txn.entry.action);
        self.step.perform(txn)
    }
}

/// See [`Request::idempotent`].
#[derive(Debug)]
struct FirstStep {
    step: AdminStep,
    share_epoch: u64,
}

impl Operation for FirstStep {
    fn action(&self) -> Action {
        self.step.action()
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.step.describe(audit);
    }
}

impl WriteOperation for FirstStep {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        self.step.perform(txn)?;
        let item_id = self.share_epoch.to_be_bytes().to_vec();
        Ok(WriteOutcome { item_id, ..WriteOutcome::empty(txn.now_ms) })
    }

    fn response(&self, outcome: &WriteOutcome, _: &DomainInfo) -> Response {
        match outcome.item_id.as_slice().try_into() {
            Ok(bytes) => Response::Began { share_epoch: u64::from_be_bytes(bytes) },
            Err(_) => Response::Done,
        }
    }
}
