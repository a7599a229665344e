//! Administrative requests.

use std::collections::BTreeMap;

use conclave_proto::v1;
use conclave_seal::keyring::rotation::DomainKeyError;
use conclave_store::{GuardDigest, RecordId, Write};

use crate::action::Action;
use crate::answer::WriteOutcome;
use crate::audit_entry::AuditFields;
use crate::key_ref::DomainInfo;
use crate::operation::{Operation, ReadOperation, WriteOperation};
use crate::plan::DecideError;
use crate::refusal::Refusal;
use crate::response::Response;
use crate::work::{Abort, TxnBuilder};

/// A step of an administrative procedure, prepared by the server. The step's writes and the audit
/// entry go into a single transaction.
#[derive(Debug)]
//> Admin AdminStep
pub struct Admin {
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
    DrainNode,
    UndrainNode,
    RotateRoot,
    ExcludeNode,
    DealOperatorShares,
}

/// A request to read the audit log. The server streams the entries after authorization.
#[derive(Debug)]
pub struct ReadAudit {
    /// True for a verifiable export, false for a listing.
    pub export: bool,
    /// Filters and bounds for the audit entry, in any order.
    pub parameters: Vec<(String, String)>,
}

impl Operation for Admin {
    fn action(&self) -> Action {
        match self.action {
            AdminAction::AddNodes => Action::AddNodes,
            AdminAction::RemoveNode => Action::RemoveNode,
            AdminAction::SealNode => Action::SealNode,
            AdminAction::DrainNode => Action::DrainNode,
            AdminAction::UndrainNode => Action::UndrainNode,
            AdminAction::RotateRoot => Action::RotateRoot,
            AdminAction::ExcludeNode => Action::ExcludeNode,
            AdminAction::DealOperatorShares => Action::DealOperatorShares,
        }
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.resources.iter().for_each(|resource| audit.add_resource(resource.clone()));
        audit.put_all("", &self.parameters);
    }
}

impl ReadOperation for Admin {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        for (record, read) in &self.guards {
            if txn.reads.guard(*record) != *read {
                return Err(Refusal::Overtaken.into());
            }
        }
        txn.write_all(&self.writes);
        Ok(Response::Done)
    }
}

impl WriteOperation for Admin {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        ReadOperation::perform(self, txn)?;
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::Done
    }
}

impl Operation for ReadAudit {
    fn action(&self) -> Action {
        if self.export { Action::ExportAudit } else { Action::ListAudit }
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put_all("", &self.parameters);
    }
}

impl ReadOperation for ReadAudit {
    /// Only the audit entry is needed, with the reader's name and the requested range.
    fn perform(&self, _: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        Ok(Response::Done)
    }
}

#[derive(Debug)]
pub(crate) struct RotateDomainKey;

impl TryFrom<v1::RotateDomainKeyRequest> for RotateDomainKey {
    type Error = Refusal;

    fn try_from(_: v1::RotateDomainKeyRequest) -> Result<Self, Refusal> {
        Ok(Self)
    }
}

impl Operation for RotateDomainKey {
    fn action(&self) -> Action {
        Action::RotateDomainKey
    }

    fn describe(&self, _: &mut AuditFields<'_>) {}
}

impl WriteOperation for RotateDomainKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let change = match txn.reads.rotate_domain_key(txn.now_ms, txn.entropy) {
            Ok(change) => change,
            Err(DomainKeyError::TooMany { older }) => {
                return Err(Refusal::TooManyDomainKeys { older }.into());
            }
            Err(DomainKeyError::Pending) => return Err(Refusal::ShareEpochPending.into()),
            Err(error) => return Err(DecideError::from(error).into()),
        };
        txn.reads.add_guards(&change.guards)?;
        txn.write_all(&change.writes);
        let epoch = change.epochs.current;
        txn.add_resource(format!("domain-key/{epoch}"));
        Ok(WriteOutcome { epoch, ..WriteOutcome::empty(txn.now_ms) })
    }

    fn response(&self, outcome: &WriteOutcome, _: &DomainInfo) -> Response {
        v1::RotateDomainKeyResponse { domain_key: outcome.epoch }.into()
    }
}
