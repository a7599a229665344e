//! ListApprovals, Approve and DeleteApproval. `engine/authorize/approvals.rs` opens and uses the
//! approval requests.

use conclave_proto::audit::ApprovalSignature;
use conclave_store::{Kind, RecordId};

use crate::model::access::verify_approval;
use crate::model::records::ApprovalRecord;
use crate::model::refusal::bounds::check_len;
use crate::operations::prelude::*;
use crate::params::{parse_record_marker, record_marker};

/// The records examined for a page. A record can have 64 KiB.
const SCANNED_MAX: usize = 32;
/// The limits of a signature and a certificate fit RSA keys of 4,096 bits.
const SIGNATURE_BYTES_MAX: usize = 512;
const CERTIFICATE_BYTES_MAX: usize = 1536;

#[derive(Debug)]
pub(crate) struct ListApprovals {
    id: Option<RecordId>,
    after: Option<RecordId>,
}

impl ListApprovals {
    pub(crate) fn parse(request: v1::ListApprovalsRequest) -> Result<Self, Refusal> {
        let id = if request.id.is_empty() { None } else { Some(parse_id(&request.id)?) };
        Ok(Self { id, after: parse_record_marker(Kind::Approval, &request.marker)? })
    }
}

impl Operation for ListApprovals {
    fn action(&self) -> Action {
        Action::ListApprovals
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        if let Some(id) = self.id {
            describe_id(audit, id);
        }
    }
}

impl ReadOperation for ListApprovals {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let (page, truncated) = match self.id {
            Some(id) => (vec![id], false),
            None => txn.reads.unguarded_page(Kind::Approval, self.after.as_ref(), SCANNED_MAX),
        };
        let is_approver = txn.reads.settings()?.is_approver(&txn.caller.principal);
        let mut requests = Vec::new();
        for id in &page {
            let Some(open) = txn.reads.unguarded_approval(*id)? else { continue };
            if open.is_expired(txn.now_ms)
                || !is_approver && open.statement.requester != txn.caller.principal
            {
                continue;
            }
            requests.push(v1::ApprovalRequestInfo {
                id: hex::encode(id.id()),
                statement: open.approval.statement,
                documents: open.documents,
                approved_by: open.approval.signatures.into_iter().map(|it| it.approver).collect(),
                needed: open.needed,
            });
        }
        let next_marker = page.last().filter(|_| truncated).map(record_marker);
        Ok(Response::ListApprovals(v1::ListApprovalsResponse { requests, next_marker, truncated }))
    }
}

#[derive(Debug)]
pub(crate) struct Approve {
    id: RecordId,
    signature: Vec<u8>,
}

impl Approve {
    pub(crate) fn parse(request: v1::ApproveRequest) -> Result<Self, Refusal> {
        check_len("signature", request.signature.len(), 1, SIGNATURE_BYTES_MAX, "")?;
        Ok(Self { id: parse_id(&request.id)?, signature: request.signature })
    }
}

impl Operation for Approve {
    fn action(&self) -> Action {
        Action::Approve
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_id(audit, self.id);
    }
}

impl WriteOperation for Approve {
    /// The certificate comes from the connection, so TLS has verified the issuer and the name.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let approver = txn.caller.principal.clone();
        if !txn.reads.settings()?.is_approver(&approver) {
            return Err(Refusal::NotApprover {
                principal: approver,
                reason: "the principal is not an approver",
            }
            .into());
        }
        let mut open = find_approval(txn, self.id)?;
        if open.statement.requester == approver {
            return Err(Refusal::NotApprover {
                principal: approver,
                reason: "the requester never counts",
            }
            .into());
        }
        let certificate = txn.caller.certificate.as_ref();
        let certificate = certificate.map(|it| it.certificate().to_vec()).unwrap_or_default();
        check_len("certificate", certificate.len(), 1, CERTIFICATE_BYTES_MAX, "")?;
        let signed = ApprovalSignature { approver, certificate, signature: self.signature.clone() };
        if !verify_approval(&open.approval.statement, &signed) {
            return Err(Invalid::ApprovalSignature.into());
        }
        let settings = txn.reads.settings()?;
        let signatures = &mut open.approval.signatures;
        signatures
            .retain(|it| it.approver != signed.approver && settings.is_approver(&it.approver));
        signatures.push(signed);
        txn.put(self.id, &open.encode());
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::Approve(v1::ApproveResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct DeleteApproval {
    id: RecordId,
}

impl DeleteApproval {
    pub(crate) fn parse(request: v1::DeleteApprovalRequest) -> Result<Self, Refusal> {
        Ok(Self { id: parse_id(&request.id)? })
    }
}

impl Operation for DeleteApproval {
    fn action(&self) -> Action {
        Action::DeleteApproval
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_id(audit, self.id);
    }
}

impl WriteOperation for DeleteApproval {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let principal = txn.caller.principal.clone();
        let is_requester = find_approval(txn, self.id)?.statement.requester == principal;
        if !is_requester && !txn.reads.settings()?.is_approver(&principal) {
            let reason = "the principal is neither an approver nor the requester";
            return Err(Refusal::NotApprover { principal, reason }.into());
        }
        txn.delete(self.id);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::DeleteApproval(v1::DeleteApprovalResponse {})
    }
}

fn parse_id(text: &str) -> Result<RecordId, Invalid> {
    let mut id = [0; 16];
    hex::decode_to_slice(text, &mut id).map_err(|_| Invalid::ApprovalId)?;
    Ok(RecordId::new(Kind::Approval, id))
}

fn describe_id(audit: &mut AuditFields<'_>, id: RecordId) {
    audit.add_resource(format!("approval/{}", hex::encode(id.id())));
}

/// Finds an open request, and adds the requester and the action to the audit entry.
fn find_approval(txn: &mut TxnBuilder<'_>, id: RecordId) -> Result<ApprovalRecord, Abort> {
    let open = txn.reads.approval(id)?.filter(|open| !open.is_expired(txn.now_ms));
    let open = open.ok_or_else(|| Refusal::UnknownApproval { id: hex::encode(id.id()) })?;
    txn.add_parameter("Requester", open.statement.requester.clone());
    txn.add_parameter("RequestedAction", open.statement.action.clone());
    Ok(open)
}
