//! Approvals: m of n approvers sign the exact request.
//!
//! 1. A request is denied only for lack of approvals. The denial opens an *approval request*: a
//!    record whose id is a MAC of the requester and the whole request.
//! 2. Approvers sign the record's *statement* (`operations/access/approvals.rs`).
//! 3. The requester sends the same request again, so every client can use approvals unchanged. The
//!    decision verifies the signatures, and the transaction deletes the record.
//!
//! The statement contains the versions of all policies and of the settings. After a change, the
//! record is void, and the next attempt opens a new approval request. The same holds after a removal of
//! what the request gives (`removals.rs`). At the use, `consent.rs` checks each approver again.
//!
//! Under the issuing CA's two-person rule, some requests need a *second person*, whatever the
//! policies say: another operator or key administrator of the requester's account, who need not be an
//! approver of the settings. The approvers are in the first account, and decide for all accounts.
//!
//! Once the share holders' terms name people, only a principal with the *mark of a person* approves,
//! whatever its roles are. The requester then needs the mark too, or one person could ask with a
//! service's certificate and approve with their own.

use conclave_audit::parameters::ROLES;
use conclave_crypto::sha256;
use conclave_pki::Identity;
use conclave_proto::audit::{Approval, ApprovalStatement, Pair};
use conclave_proto::record;
use conclave_store::{Kind, RecordId};
use prost::Message;

use super::check::{Check, Evaluation, evaluate_all};
use super::consent::{SecondPerson, Tally, tally};
use super::removals::count_removals;
use super::subject::Subject;
use super::trust_plans;
use crate::engine::plan::DecideError;
use crate::engine::request::Request;
use crate::engine::txn_builder::{Abort, TxnBuilder};
use crate::model::access::{APPROVERS_MAX, Settings, verify_approval};
use crate::model::action::Action;
use crate::model::records::{APPROVALS_MAX, ApprovalRecord};

/// The beginning of the parameters that have the SHA-256 of a requested role's policies.
pub(crate) const ROLE_POLICY_PARAMETER: &str = "PolicySha256.";
/// The statement must fit into a record and into an audit entry, beside all signatures.
const STATEMENT_BYTES_MAX: usize = 8 << 10;
/// The largest policies, and the trusts that get them.
const DOCUMENTS_BYTES_MAX: usize = 36 << 10;

const LACKS_MARK: &str = "because the request needs two people, and only the certificate of a marked \
    principal counts as the first. Leave it to such a person, or see `conclave principal mark --help`";

/// What a request needs, and what its approvers get to see.
pub(super) struct Demand<'a> {
    pub(super) checks: &'a [Check],
    /// The policies in the request.
    pub(super) documents: Vec<String>,
    pub(super) needs_second_person: bool,
    /// The approvers who must agree, whatever the policies say.
    pub(super) approvals_min: u32,
    /// Stored documents on which the approval depends, each with the name of its parameter.
    pub(super) state: Vec<(String, String)>,
    /// See `Delegation`.
    pub(super) steps: Vec<Vec<u8>>,
}

/// The checks of a request, evaluated with its approvals.
pub(super) struct Approved {
    pub(super) evaluations: Vec<Evaluation>,
    /// Whether the share holders' terms require further people.
    pub(super) lacks_people: bool,
    /// The advice for the denial's message, if further approvals would allow the request.
    pub(super) hint: Option<String>,
    /// The approval request that is open for the denied request.
    pub(super) approval_id: Option<[u8; 16]>,
}

/// Evaluates the checks with the approvals of the request. Uses the approvals up if they suffice,
/// and otherwise opens an approval request if that can help.
pub(super) fn evaluate(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    request: &Request,
    demand: Demand<'_>,
) -> Result<Approved, Abort> {
    let Demand { checks, mut documents, needs_second_person, approvals_min, state, steps } = demand;
    let Some(digest) = &request.digest else {
        let evaluations = evaluate_all(txn, subject, checks, 0)?;
        return Ok(Approved {
            evaluations,
            lacks_people: needs_second_person || approvals_min > 0,
            hint: None,
            approval_id: None,
        });
    };
    let mut hashes = read_given_roles(txn, &mut documents)?;
    for (name, text) in state {
        let hash = hash_parameter(name, text.as_bytes());
        if !txn.entry.parameters.contains(&hash) {
            hashes.push(hash);
        }
        if !documents.contains(&text) {
            documents.push(text);
        }
    }
    hashes.extend(
        request.operation().payload().map(|it| hash_parameter("PayloadSha256".to_owned(), it)),
    );
    let (id, statement) = new_statement(txn, subject, checks, &digest.compute(), hashes);
    let removals = count_removals(txn, request.action(), checks)?;
    let is_valid = |open: &ApprovalRecord| {
        !open.is_expired(txn.now_ms)
            && open.steps.is_empty()
            && open.removals == removals
            && open.statement.policies_digest == statement.policies_digest
            && open.needs_second_person == needs_second_person
    };
    let open = txn.reads.approval(id)?.filter(is_valid);
    let (id, mut open) = match trust_plans::find_plan(txn, subject, &steps, needs_second_person)? {
        Some((id, plan)) => (id, Some(plan)),
        None => (id, open),
    };
    let is_open = open.is_some();
    let second_person = SecondPerson::of(&statement.action, &statement.parameters);
    let mut tally = match &mut open {
        Some(open) => count_signatures(txn, open)?,
        None => tally(txn, &subject.principal.name, second_person, Vec::new(), 0)?,
    };
    let requires_marks = txn.reads.requires_marks()?;
    // A person's access key lives in tools, where others may reach it.
    tally.lacks_first_person |= requires_marks && txn.caller.access_key_id.is_some();
    let count = tally.for_policies();
    let evaluations = evaluate_all(txn, subject, checks, count)?;
    let is_allowed = count >= approvals_min && evaluations.iter().all(Evaluation::is_allowed);
    let lacks_second_person =
        needs_second_person && (tally.lacks_first_person || !tally.has_second_person);
    let lacks_people = lacks_second_person || count < approvals_min;
    let mut approved = Approved { evaluations, lacks_people, hint: None, approval_id: None };
    if is_allowed && !lacks_second_person {
        match open {
            Some(open) if trust_plans::is_plan(txn) || !open.steps.is_empty() => {
                trust_plans::advance(txn, id, open, steps, count)
            }
            _ => {
                txn.delete(id);
                txn.entry.approval = open.map(|it| it.approval);
            }
        }
        txn.approvers = tally.consents;
        return Ok(approved);
    }
    let needed = match is_allowed {
        true => Some(count),
        false => needed_approvals(txn, subject, checks, approvals_min.max(count + 1))?,
    };
    let Some(needed) = needed else {
        if subject.is_session && is_allowed_with(txn, subject, checks, APPROVERS_MAX as u32)? {
            let hint = "under a policy that counts approvals, which only a principal can get";
            approved.hint = Some(hint.to_owned());
        } else if count < approvals_min && approved.evaluations.iter().all(Evaluation::is_allowed) {
            approved.hint =
                Some(format!("because it needs {approvals_min} approvers besides the caller"));
        }
        return Ok(approved);
    };
    let needed = if needed == 0 { 0 } else { needed.max(tally.approvers_min()) };
    if tally.lacks_first_person && (needs_second_person || needed > subject.approvals_max()) {
        approved.hint = Some(LACKS_MARK.to_owned());
        return Ok(approved);
    }
    let record = ApprovalRecord {
        approval: Approval { statement: statement.encode_to_vec(), signatures: Vec::new() },
        statement,
        documents,
        needed,
        consents: Vec::new(),
        steps: Vec::new(),
        needs_second_person,
        removals,
    };
    let opened = match request.operation().check_before_approval(txn) {
        Err(Abort::Refused(refusal)) => {
            Err(format!("Nobody is asked, since it would fail: {refusal}"))
        }
        Err(failure) => return Err(failure),
        Ok(()) if is_open => Ok(()),
        Ok(()) => open_request(txn, id, record)?.map_err(str::to_owned),
    };

    let mut lacks = Vec::new();
    let mut helpers = Vec::new();
    if !is_allowed {
        lacks.push(format!("has {} of {needed} approvals", tally.of_approvers));
        helpers.push(match subject.account.is_first() {
            true => format!("Approvers ({})", subject.settings.info().approvers.join(", ")),
            false => "The domain's approvers".to_owned(),
        });
    }
    if lacks_second_person {
        lacks.push("needs a second person".to_owned());
        let mut who = name_second_person(txn, second_person)?;
        if is_allowed {
            who[..1].make_ascii_uppercase();
        }
        helpers.push(who);
    }
    approved.approval_id = opened.is_ok().then_some(*id.id());
    let next_step = match opened {
        Ok(()) => format!(
            "{} can run `conclave approval approve {}`. Then send the same request again",
            helpers.join(" and "),
            hex::encode(id.id())
        ),
        Err(obstacle) => obstacle,
    };
    approved.hint = Some(format!("because the request {}. {next_step}", lacks.join(", and ")));
    Ok(approved)
}

fn name_second_person(
    txn: &mut TxnBuilder<'_>,
    second_person: SecondPerson,
) -> Result<String, DecideError> {
    if second_person == SecondPerson::DomainOperator {
        return Ok("a marked operator of the first account".to_owned());
    }
    // A client hold keeps all but operators out.
    let who = match (txn.reads.requires_marks()?, txn.reads.are_clients_held()) {
        (true, true) => "marked operator",
        (true, false) => "marked person",
        (false, true) => "operator",
        (false, false) => "operator or key administrator",
    };
    let place = if txn.account().is_first() { "" } else { " of your account" };
    Ok(format!("another {who}{place}"))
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
        if is_allowed_with(txn, subject, checks, middle)? {
            (needed, max) = (Some(middle), middle - 1);
        } else {
            min = middle + 1;
        }
    }
    Ok(needed)
}

fn is_allowed_with(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    checks: &[Check],
    approvals: u32,
) -> Result<bool, DecideError> {
    Ok(evaluate_all(txn, subject, checks, approvals)?.iter().all(Evaluation::is_allowed))
}

/// Reads the roles that the request gives, so a change of such a role voids the approvals. Adds the
/// policies of a temporary role to `documents`, and returns their hashes as parameters.
fn read_given_roles(
    txn: &mut TxnBuilder<'_>,
    documents: &mut Vec<String>,
) -> Result<Vec<Pair>, DecideError> {
    let names = txn.entry.parameters.iter().find(|pair| pair.name == ROLES);
    let mut hashes = Vec::new();
    for name in names.map(|pair| pair.value.clone()).unwrap_or_default().split_terminator(',') {
        let role = txn.reads.role(name)?.filter(|_| txn.entry.action == Action::RequestRole.name());
        for (name, text) in role.iter().flat_map(|role| &role.info().policies) {
            hashes.push(hash_parameter(format!("{ROLE_POLICY_PARAMETER}{name}"), text.as_bytes()));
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
    statement.policies_digest = match trust_plans::is_plan(txn) {
        true => trust_plans::rights_digest(subject),
        false => sha256(&[&txn.reads.policies_digest(), roles.as_bytes()]).to_vec(),
    };
    statement.expires_ms = txn.now_ms + lifetime_ms(&subject.settings);
    statement.nonce = vec![0; 16];
    txn.entropy.fill(&mut statement.nonce);
    (id, statement)
}

/// Keeps only the genuine signatures that count now.
fn count_signatures(txn: &mut TxnBuilder<'_>, open: &mut ApprovalRecord) -> Result<Tally, Abort> {
    let Approval { statement, signatures } = &mut open.approval;
    signatures.retain(|signed| verify_approval(statement, signed));
    let tally = tally_request(txn, open)?;
    let counts = |name: &String| tally.consents.iter().any(|it| it.principal == *name);
    open.approval.signatures.retain(|signed| counts(&signed.approver));
    Ok(tally)
}

/// Counts the approvers of an open request, without verifying their signatures again.
pub(crate) fn tally_request(
    txn: &mut TxnBuilder<'_>,
    open: &ApprovalRecord,
) -> Result<Tally, Abort> {
    let mut consents = Vec::new();
    for signed in &open.approval.signatures {
        let certificate = Identity::from_der(&signed.certificate.as_slice().into());
        let stored = open.consents.iter().find(|it| it.principal == signed.approver);
        consents.push(record::Consent {
            principal: signed.approver.clone(),
            certificate_serial: certificate.map(|it| it.serial().to_owned()).unwrap_or_default(),
            circumstances: stored.and_then(|it| it.circumstances.clone()),
        });
    }
    let settings = txn.reads.settings()?;
    let opened_ms = open.statement.expires_ms.saturating_sub(lifetime_ms(&settings));
    let second_person = SecondPerson::of(&open.statement.action, &open.statement.parameters);
    tally(txn, &open.statement.requester, second_person, consents, opened_ms)
}

fn lifetime_ms(settings: &Settings) -> u64 {
    u64::from(settings.info().approval_lifetime_seconds) * 1000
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
    if txn.is_delegated
        && record.documents.iter().map(String::len).sum::<usize>() > DOCUMENTS_BYTES_MAX
    {
        return Ok(Err(
            "The policies and trusts are too long for one approval; split the role, or apply fewer roles at a time",
        ));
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
