//! Approvals: m of n approvers sign the exact request.
//!
//! 1. A request is denied only for lack of approvals. The denial opens an *approval request*: a
//!    record whose id is a MAC of the requester and the whole request.
//! 2. Approvers sign the record's *statement* (`operations/access/approvals.rs`).
//! 3. The requester sends the same request again, so every client can use approvals unchanged. The
//!    decision verifies the signatures, and the transaction deletes the record.
//!
//! The statement contains the versions of all policies and of the settings. After a change, the
//! record is void, and the next attempt opens a new approval request.

use conclave_crypto::sha256;
use conclave_proto::audit::{Approval, ApprovalStatement, Pair};
use conclave_store::{Kind, RecordId};
use prost::Message;

use super::certificate::is_revoked;
use super::check::{Check, Evaluation, evaluate_all};
use super::subject::Subject;
use crate::engine::plan::DecideError;
use crate::engine::request::Request;
use crate::engine::txn_builder::TxnBuilder;
use crate::model::access::verify_approval;
use crate::model::action::Action;
use crate::model::records::ApprovalRecord;

/// The maximum number of open approval requests per principal.
pub(crate) const APPROVALS_MAX: usize = 16;
/// The statement must fit into a record and into an audit entry, beside all signatures.
const STATEMENT_BYTES_MAX: usize = 8 << 10;

/// Evaluates the checks with the approvals of the request. If further approvals would allow the
/// request, also returns the advice for the denial's message.
pub(super) fn evaluate(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    checks: &[Check],
    request: &Request,
    mut documents: Vec<String>,
) -> Result<(Vec<Evaluation>, Option<String>), DecideError> {
    let Some(digest) = &request.digest else {
        return Ok((evaluate_all(txn, subject, checks, 0)?, None));
    };
    let mut hashes = read_given_roles(txn, &mut documents)?;
    hashes.extend(
        request.operation().payload().map(|it| hash_parameter("PayloadSha256".to_owned(), it)),
    );
    let (id, statement) = new_statement(txn, subject, checks, digest, hashes);
    let is_valid = |open: &ApprovalRecord| {
        !open.is_expired(txn.now_ms) && open.statement.policies_digest == statement.policies_digest
    };
    let open = txn.reads.approval(id)?.filter(is_valid);
    let is_open = open.is_some();
    let approval =
        valid_signatures(txn, subject, open.map(|open| open.approval).unwrap_or_default())?;
    let count = approval.signatures.len() as u32;
    let evaluations = evaluate_all(txn, subject, checks, count)?;
    if evaluations.iter().all(Evaluation::is_allowed) {
        txn.delete(id);
        txn.entry.approval = Some(approval);
        return Ok((evaluations, None));
    }
    let Some(needed) = needed_approvals(txn, subject, checks, count + 1)? else {
        return Ok((evaluations, None));
    };
    let approval = Approval { statement: statement.encode_to_vec(), signatures: Vec::new() };
    let record = ApprovalRecord { statement, approval, documents, needed };
    let opened = if is_open { Ok(()) } else { open_request(txn, id, record)? };
    let (id, approvers) = (hex::encode(id.id()), subject.settings.info().approvers.join(", "));
    let next_step = match opened {
        Ok(()) => format!(
            "Approvers ({approvers}) can run `conclave approval approve {id}`. Then send the same request again"
        ),
        Err(obstacle) => obstacle.to_owned(),
    };
    Ok((
        evaluations,
        Some(format!("because the request has {count} of {needed} approvals. {next_step}")),
    ))
}

/// The fewest approvals, from `min` on, that allow the request. A binary search keeps a denial cheap.
fn needed_approvals(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    checks: &[Check],
    mut min: u32,
) -> Result<Option<u32>, DecideError> {
    let (mut max, mut needed) = (subject.approvals_max(), None);
    while min <= max {
        let middle = min.midpoint(max);
        if evaluate_all(txn, subject, checks, middle)?.iter().all(Evaluation::is_allowed) {
            (needed, max) = (Some(middle), middle - 1);
        } else {
            min = middle + 1;
        }
    }
    Ok(needed)
}

/// Reads the roles that the request gives, so a change of such a role voids the approvals. Adds the
/// policies of a temporary role to `documents`, and returns their hashes as parameters.
fn read_given_roles(
    txn: &mut TxnBuilder<'_>,
    documents: &mut Vec<String>,
) -> Result<Vec<Pair>, DecideError> {
    let names = txn.entry.parameters.iter().find(|pair| pair.name == "Roles");
    let mut hashes = Vec::new();
    for name in names.map(|pair| pair.value.clone()).unwrap_or_default().split_terminator(',') {
        let role = txn.reads.role(name)?.filter(|_| txn.entry.action == Action::RequestRole.name());
        for (name, text) in role.iter().flat_map(|role| &role.info().policies) {
            hashes.push(hash_parameter(format!("PolicySha256.{name}"), text.as_bytes()));
            documents.push(text.clone());
        }
    }
    Ok(hashes)
}

fn hash_parameter(name: String, bytes: &[u8]) -> Pair {
    Pair { name, value: hex::encode(sha256(&[bytes])) }
}

/// The id and the statement for a new approval request.
fn new_statement(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    checks: &[Check],
    request_digest: &[u8; 32],
    hashes: Vec<Pair>,
) -> (RecordId, ApprovalStatement) {
    let mut statement = ApprovalStatement {
        domain_id: txn.keyring.domain().0.to_vec(),
        account: txn.domain.account.clone(),
        requester: subject.principal.name.clone(),
        action: txn.entry.action.clone(),
        resources: checks.iter().map(|check| check.resource.clone()).collect(),
        parameters: [txn.entry.parameters.clone(), hashes].concat(),
        encryption_context: txn.entry.encryption_context.clone(),
        ..Default::default()
    };
    // A plain hash would let approvers and auditors guess a plaintext in the request.
    let digest = hex::encode(sha256(&[request_digest, &statement.encode_to_vec()]));
    let id = txn.keyring.name_id(Kind::Approval, &txn.domain.account, &digest);
    statement.request_mac = id.id().to_vec();
    let roles = format!("{} {}", subject.principal.rights_version, subject.role_names.join(","));
    statement.policies_digest = sha256(&[&txn.reads.policies_digest(), roles.as_bytes()]).to_vec();
    let lifetime_ms = u64::from(subject.settings.info().approval_lifetime_seconds) * 1000;
    statement.expires_ms = txn.now_ms + lifetime_ms;
    statement.nonce = vec![0; 16];
    txn.entropy.fill(&mut statement.nonce);
    (id, statement)
}

/// Keeps only the signatures that count now. Since the signing, the approver may have been deleted,
/// or the certificate revoked.
fn valid_signatures(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    Approval { statement, signatures: all }: Approval,
) -> Result<Approval, DecideError> {
    let mut signatures = Vec::new();
    for signed in all {
        if subject.settings.is_approver(&signed.approver)
            && signed.approver != subject.principal.name
            && txn.reads.principal(&signed.approver)?.is_some()
            && verify_approval(&statement, &signed)
            && !is_revoked(txn, &signed.certificate)?
        {
            signatures.push(signed);
        }
    }
    Ok(Approval { statement, signatures })
}

/// Stores a new approval request, and deletes the caller's expired requests. The inner error is a
/// sentence for the caller.
fn open_request(
    txn: &mut TxnBuilder<'_>,
    id: RecordId,
    record: ApprovalRecord,
) -> Result<Result<(), &'static str>, DecideError> {
    if record.approval.statement.len() > STATEMENT_BYTES_MAX {
        return Ok(Err("The parameters are too long for an approval; shorten them"));
    }
    let mut others = 0;
    for other in txn.reads.approvals_of(&txn.caller.principal, APPROVALS_MAX) {
        if other == id {
            continue;
        }
        match txn.reads.unguarded_approval(other)? {
            Some(open) if open.is_expired(txn.now_ms) => txn.delete(other),
            _ => others += 1,
        }
    }
    if others >= APPROVALS_MAX {
        return Ok(Err(
            "You have too many open approval requests; first run `conclave approval reject ID`",
        ));
    }
    let requester = txn.reads.principal_record_id(&txn.caller.principal);
    txn.put_child(requester, id, &record.encode());
    txn.keep_writes_after_refusal();
    txn.add_parameter("OpenedApproval", hex::encode(id.id()));
    Ok(Ok(()))
}
