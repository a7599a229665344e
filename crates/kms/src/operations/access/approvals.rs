//! ListApprovals, Approve and DeleteApproval. `engine/authorize/approvals` opens and uses the
//! approval requests.

use std::collections::BTreeSet;

use conclave_audit::parameters::{PERSON_KEY, TRUSTS_SHA256};
use conclave_proto::audit::ApprovalSignature;
use conclave_store::{Kind, RecordId};
use prost::Message;

use super::name_uses::{self, Receiver};
use crate::engine::authorize::consent::{SecondPerson, Tally, is_replaced_by, own_consent};
use crate::engine::authorize::removals::is_ended;
use crate::engine::authorize::{ROLE_POLICY_PARAMETER, tally_request};
use crate::engine::reads::RecordPage;
use crate::model::access::{BuiltInRole, join_fingerprints, verify_approval};
use crate::model::account::OPERATORS_MAX;
use crate::model::records::ApprovalRecord;
use crate::model::refusal::bounds::check_len;
use crate::operations::prelude::*;
use crate::params::{KeysThenGrants, parse_record_marker, record_marker};

/// The records examined for a page. A record can have 64 KiB.
const SCANNED_MAX: usize = 32;
/// The limits of a signature and a certificate fit RSA keys of 4,096 bits.
const SIGNATURE_BYTES_MAX: usize = 512;
const CERTIFICATE_BYTES_MAX: usize = 1536;

#[derive(Debug)]
pub(crate) struct ListApprovals {
    id: Option<RecordId>,
    after: Option<RecordId>,
    /// With it, the pages are those of the uses of a name, and each has the request `id`.
    name_uses: Option<KeysThenGrants>,
}

impl ListApprovals {
    pub(crate) fn parse(request: v1::ListApprovalsRequest) -> Result<Self, Refusal> {
        let id = if request.id.is_empty() { None } else { Some(parse_id(&request.id)?) };
        if id.is_some() && request.with_name_uses {
            return Ok(Self {
                id,
                after: None,
                name_uses: Some(KeysThenGrants::parse(Kind::KeyPolicy, &request.marker)?),
            });
        }
        let after = parse_record_marker(Kind::Approval, &request.marker)?;
        Ok(Self { id, after, name_uses: None })
    }

    fn find_page(&self, txn: &mut TxnBuilder<'_>) -> Result<RecordPage, DecideError> {
        let after = self.after.as_ref();
        Ok(match self.id {
            Some(id) => RecordPage { records: vec![id], next: None },
            None if is_approver(txn)? || is_marked_domain_operator(txn)? => {
                txn.reads.unguarded_page_of_domain(Kind::Approval, after, SCANNED_MAX)
            }
            None => txn.reads.unguarded_page_of_approvals(after, SCANNED_MAX),
        })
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
        let page = self.find_page(txn)?;
        let next_marker = page.next.as_ref().map(record_marker);
        let mut response = v1::ListApprovalsResponse { next_marker, ..Default::default() };
        for id in page.records {
            let open = txn.reads.unguarded_approval(id)?;
            let Some(open) = open.filter(|open| !open.is_expired(txn.now_ms)) else { continue };
            let is_own = open.statement.requester == txn.caller.principal;
            if !is_own && !may_approve(txn, &open)? || is_ended(txn, &open)? {
                continue;
            }
            let receivers = receivers_of(&open);
            if let Some(position) = self.name_uses.filter(|_| !is_own && !receivers.is_empty())
                && is_of_own_account(txn, &open)?
            {
                let (uses, next_marker) = name_uses::read_page(txn, &receivers, position)?;
                response.name_uses = Some(v1::NameUses { uses });
                response.next_marker = next_marker;
            }
            let tally = txn.unguarded(|txn| tally_request(txn, &open))?;
            let requires_marks = txn.reads.requires_marks()?;
            let accounts = txn.reads.unguarded_accounts()?;
            let account_name =
                accounts.name_of(accounts.account_of_name(&open.statement.requester));
            response.requests.push(v1::ApprovalRequestInfo {
                account_name: account_name.unwrap_or_default().to_owned(),
                requires_marks,
                ..describe(id, open, tally, is_own)
            });
        }
        response.truncated = response.next_marker.is_some();
        Ok(Response::ListApprovals(response))
    }
}

fn describe(
    id: RecordId,
    mut open: ApprovalRecord,
    tally: Tally,
    is_own: bool,
) -> v1::ApprovalRequestInfo {
    // The approvers need the policies of a requested role, but the requester may not read roles.
    if is_own && (open.statement.action == Action::RequestRole.name() || is_for_trusts(&open)) {
        open.documents.clear();
        open.statement.parameters.retain(|pair| !pair.name.starts_with(ROLE_POLICY_PARAMETER));
        open.approval.statement = open.statement.encode_to_vec();
    }
    let lacks_second_person = open.needs_second_person && !tally.has_second_person;
    let missing = open.needed.saturating_sub(tally.of_approvers).max(lacks_second_person.into());
    let needed =
        if missing == 0 { open.needed.max(1) } else { tally.consents.len() as u32 + missing };
    v1::ApprovalRequestInfo {
        id: hex::encode(id.id()),
        statement: open.approval.statement,
        documents: open.documents,
        approved_by: tally.consents.into_iter().map(|it| it.principal).collect(),
        needed,
        needs_second_person: open.needs_second_person,
        ..Default::default()
    }
}

/// The principal of an enrolment token, or the roles whose rights go to trusted subjects.
fn receivers_of(open: &ApprovalRecord) -> Vec<Receiver<'_>> {
    let resources = open.statement.resources.iter();
    let names: BTreeSet<_> = resources.filter_map(|arn| Some(arn.rsplit_once('/')?.1)).collect();
    if open.statement.action == Action::CreateEnrolmentToken.name() {
        names.into_iter().map(Receiver::Principal).collect()
    } else if is_for_trusts(open) || open.statement.action == Action::RequestTrustPlan.name() {
        names.into_iter().map(Receiver::Role).collect()
    } else {
        Vec::new()
    }
}

fn is_for_trusts(open: &ApprovalRecord) -> bool {
    open.statement.parameters.iter().any(|pair| pair.name == TRUSTS_SHA256)
}

/// Whether the caller is an approver, or can be the second person of the request.
fn may_approve(txn: &mut TxnBuilder<'_>, open: &ApprovalRecord) -> Result<bool, Abort> {
    if is_replaced_by(&txn.caller.principal, &open.statement.parameters) {
        return Ok(false);
    }
    let is_colleague = is_of_own_account(txn, open)?;
    let is_second_person = open.needs_second_person
        && match SecondPerson::of(&open.statement.action, &open.statement.parameters) {
            SecondPerson::Colleague => is_colleague && can_be_second_person(txn)?,
            SecondPerson::DomainOperator => is_marked_domain_operator(txn)?,
        };
    Ok(is_second_person || (is_colleague || open.needed > 0) && is_approver(txn)?)
}

fn is_marked_domain_operator(txn: &mut TxnBuilder<'_>) -> Result<bool, DecideError> {
    Ok(txn.account().is_first()
        && BuiltInRole::Operator.is_in(&txn.entry.roles)
        && txn.reads.requires_marks()?
        && can_be_second_person(txn)?)
}

fn can_be_second_person(txn: &mut TxnBuilder<'_>) -> Result<bool, DecideError> {
    match txn.reads.requires_marks()? {
        _ if txn.caller.session.is_some() => Ok(false),
        true => txn.reads.is_marked(&txn.caller.principal),
        false => Ok(BuiltInRole::has_administrator(&txn.entry.roles)),
    }
}

fn is_approver(txn: &mut TxnBuilder<'_>) -> Result<bool, DecideError> {
    let name = &txn.caller.principal;
    Ok(txn.reads.settings()?.is_approver(name)
        && (!txn.reads.requires_marks()? || txn.reads.is_marked(name)?))
}

fn is_of_own_account(txn: &TxnBuilder<'_>, open: &ApprovalRecord) -> Result<bool, DecideError> {
    Ok(txn.reads.unguarded_account_of(&open.statement.requester)? == txn.account())
}

#[derive(Debug)]
pub(crate) struct Approve {
    id: RecordId,
    signature: Vec<u8>,
    /// In hexadecimal; empty if the approver confirms no key.
    person_key: String,
}

impl Approve {
    pub(crate) fn parse(request: v1::ApproveRequest) -> Result<Self, Refusal> {
        check_len("signature", request.signature.len(), 1, SIGNATURE_BYTES_MAX, "")?;
        check_len(
            "personKeySha256",
            request.person_key_sha256.len(),
            0,
            32 * OPERATORS_MAX,
            " bytes",
        )?;
        Ok(Self {
            id: parse_id(&request.id)?,
            signature: request.signature,
            person_key: join_fingerprints(request.person_key_sha256.chunks(32)),
        })
    }

    /// The requester has typed the fingerprint, and could have given that of a key of their own.
    fn confirm_person_key(&self, open: &ApprovalRecord) -> Result<(), MarkRefusal> {
        let requested = open.statement.parameters.iter().find(|pair| pair.name == PERSON_KEY);
        if requested.map_or("", |pair| pair.value.as_str()) == self.person_key {
            Ok(())
        } else if self.person_key.is_empty() {
            Err(MarkRefusal::FingerprintMissing)
        } else {
            Err(MarkRefusal::OtherFingerprint)
        }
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
        let settings = txn.reads.settings()?;
        let not_approver = || Refusal::NotApprover {
            principal: approver.clone(),
            reason: "the principal is not an approver",
        };
        if txn.reads.requires_marks()? && !txn.reads.is_marked(&approver)? {
            return Err(Refusal::NotApprover {
                principal: approver,
                reason: "the principal lacks the mark of a person",
            }
            .into());
        }
        if !settings.is_approver(&approver) && !can_be_second_person(txn)? {
            return Err(not_approver().into());
        }
        let mut open = find_approval(txn, self.id)?;
        if !may_approve(txn, &open)? {
            return Err(not_approver().into());
        }
        if open.statement.requester == approver {
            return Err(Refusal::NotApprover {
                principal: approver,
                reason: "the requester never counts",
            }
            .into());
        }
        if is_ended(txn, &open)? {
            return Err(Refusal::NotApprover {
                principal: approver,
                reason: "somebody has since changed what the request would give, so the requester must ask again",
            }
            .into());
        }
        self.confirm_person_key(&open)?;
        let certificate = txn.caller.certificate.as_ref();
        let certificate = certificate.map(|it| it.certificate().to_vec()).unwrap_or_default();
        check_len("certificate", certificate.len(), 1, CERTIFICATE_BYTES_MAX, "")?;
        let signed = ApprovalSignature { approver, certificate, signature: self.signature.clone() };
        if !verify_approval(&open.approval.statement, &signed) {
            return Err(Invalid::ApprovalSignature.into());
        }
        // One second person is enough, and an audit entry has no room for many.
        let is_approver = settings.is_approver(&signed.approver);
        let stays = |name: &str| {
            name != signed.approver
                && (settings.is_approver(name) || is_approver && open.needs_second_person)
        };
        open.approval.signatures.retain(|it| stays(&it.approver));
        open.consents.retain(|it| stays(&it.principal));
        open.approval.signatures.push(signed);
        open.consents.push(own_consent(txn)?);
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
        let open = find_approval(txn, self.id)?;
        if open.statement.requester != principal && !may_approve(txn, &open)? {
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

/// Finds an open request, and adds the requester and the action to the audit entry. The request of
/// another account exists only for those who may approve it.
fn find_approval(txn: &mut TxnBuilder<'_>, id: RecordId) -> Result<ApprovalRecord, Abort> {
    let open = txn.reads.approval(id)?.filter(|open| !open.is_expired(txn.now_ms));
    let unknown = || Refusal::UnknownApproval { id: hex::encode(id.id()) };
    let open = open.ok_or_else(unknown)?;
    if !is_of_own_account(txn, &open)? && !may_approve(txn, &open)? {
        return Err(unknown().into());
    }
    txn.add_affected_account(txn.reads.unguarded_account_of(&open.statement.requester)?);
    txn.add_parameter("Requester", open.statement.requester.clone());
    txn.add_parameter("RequestedAction", open.statement.action.clone());
    Ok(open)
}
