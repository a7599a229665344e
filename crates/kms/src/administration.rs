//! Administrative requests.

use std::collections::BTreeMap;

use conclave_proto::v1;
use conclave_seal::keyring::rotation::DomainKeyError;
use conclave_store::{GuardDigest, RecordId, Write};

use crate::action::Action;
use crate::answer::Kept;
use crate::audit_entry::Told;
use crate::key_ref::DomainInfo;
use crate::operation::{Change, Operation, Use};
use crate::plan::DecideError;
use crate::refusal::Refusal;
use crate::response::Response;
use crate::work::{Stop, Work};

/// A step of an administrative procedure, prepared by the server. The step's writes and the audit
/// entry go into a single transaction.
#[derive(Debug)]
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

    fn tell(&self, told: &mut Told<'_>) {
        self.resources.iter().for_each(|resource| told.resource(resource.clone()));
        told.put_all("", &self.parameters);
    }
}

impl Use for Admin {
    fn perform(&self, work: &mut Work<'_>) -> Result<Response, Stop> {
        for (record, read) in &self.guards {
            if work.reads.guard(*record) != *read {
                return Err(Refusal::Overtaken.into());
            }
        }
        work.write_all(&self.writes);
        Ok(Response::Done)
    }
}

impl Change for Admin {
    fn perform(&self, work: &mut Work<'_>) -> Result<Kept, Stop> {
        Use::perform(self, work)?;
        Ok(Kept::nothing(work.now_ms))
    }

    fn response(&self, _: &Kept, _: &DomainInfo) -> Response {
        Response::Done
    }
}

impl Operation for ReadAudit {
    fn action(&self) -> Action {
        if self.export { Action::ExportAudit } else { Action::ListAudit }
    }

    fn tell(&self, told: &mut Told<'_>) {
        told.put_all("", &self.parameters);
    }
}

impl Use for ReadAudit {
    /// Only the audit entry is needed, with the reader's name and the requested range.
    fn perform(&self, _: &mut Work<'_>) -> Result<Response, Stop> {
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

    fn tell(&self, _: &mut Told<'_>) {}
}

impl Change for RotateDomainKey {
    fn perform(&self, work: &mut Work<'_>) -> Result<Kept, Stop> {
        let change = match work.reads.rotate_domain_key(work.now_ms, work.entropy) {
            Ok(change) => change,
            Err(DomainKeyError::TooMany { older }) => {
                return Err(Refusal::TooManyDomainKeys { older }.into());
            }
            Err(DomainKeyError::Pending) => return Err(Refusal::ShareEpochPending.into()),
            Err(error) => return Err(DecideError::from(error).into()),
        };
        work.reads.adopt(&change.guards)?;
        work.write_all(&change.writes);
        let epoch = change.epochs.current;
        work.concerns(format!("domain-key/{epoch}"));
        Ok(Kept { epoch, ..Kept::nothing(work.now_ms) })
    }

    fn response(&self, kept: &Kept, _: &DomainInfo) -> Response {
        v1::RotateDomainKeyResponse { domain_key: kept.epoch }.into()
    }
}
