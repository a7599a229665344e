//! The part of a denial's message that says which approvals are missing, and who can give them.

use super::verdict::Lack;
use crate::engine::authorize::consent::SecondPerson;
use crate::engine::authorize::subject::Subject;
use crate::engine::plan::DecideError;
use crate::engine::txn_builder::TxnBuilder;

pub(super) const LACKS_MARK: &str = "because the request needs two people, and only the certificate of a marked \
    principal counts as the first. Leave it to such a person, or see `conclave principal mark --help`";
pub(super) const ONLY_FOR_PRINCIPALS: &str =
    "under a policy that counts approvals, which only a principal can get";
pub(super) const LOST_APPROVALS: &str =
    ". Its earlier approvals have ended, because somebody has since changed what it would give";

pub(super) fn too_few_approvers(approvals_min: u32) -> String {
    let approvers = if approvals_min == 1 { "approver" } else { "approvers" };
    format!("because it needs {approvals_min} {approvers} besides the caller")
}

/// `opened` is the id of the approval request, or a sentence that says why there is none.
pub(super) fn explain(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    lack: Lack,
    (given, needed): (u32, u32),
    second_person: SecondPerson,
    opened: Result<[u8; 16], String>,
) -> Result<String, DecideError> {
    let mut lacks = Vec::new();
    let mut helpers = Vec::new();
    if lack.approvals {
        lacks.push(format!("has {given} of {needed} approvals"));
        helpers.push(match subject.account.is_first() {
            true => format!("Approvers ({})", subject.settings.info().approvers.join(", ")),
            false => "The domain's approvers".to_owned(),
        });
    }
    if lack.second_person {
        lacks.push("needs a second person".to_owned());
        let mut who = name_second_person(txn, second_person)?;
        if helpers.is_empty() {
            who[..1].make_ascii_uppercase();
        }
        helpers.push(who);
    }
    let next_step = match opened {
        Ok(id) => format!(
            "{} can run `conclave approval approve {}`. Then send the same request again",
            helpers.join(" and "),
            hex::encode(id)
        ),
        Err(obstacle) => obstacle,
    };
    Ok(format!("because the request {}. {next_step}", lacks.join(", and ")))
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
