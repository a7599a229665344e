//! The messages of denials. A message names the layer and the next step, but reveals no policy.
//! Auditors find the whole explanation in the audit entry.

use conclave_policy::{Layer, Outcome};

use super::check::{Check, Evaluation};
use super::subject::Subject;
use crate::engine::txn_builder::TxnBuilder;
use crate::model::access::{BuiltInRole, DELETION_PROTECTION, EMERGENCY_APPROVAL, built_in_role};
use crate::model::action::Action;
use crate::model::refusal::Refusal;

/// Denies the request of a caller without a principal.
pub(super) fn unknown_principal(txn: &mut TxnBuilder<'_>, action: Action) -> Refusal {
    txn.mark_principal_unknown();
    let principal = txn.caller.principal.clone();
    let has_record = txn.reads.guard(txn.reads.principal_record_id(&principal)).is_some();
    let hint = match txn.caller.access_key_id {
        Some(id) => format!("because the access key {id} was deleted"),
        None if has_record => format!(
            "because the principal was removed. The name stays taken, so get a certificate with \
             a new name. An operator can then run {}",
            role_command("create", "NEW-NAME", &[], action)
        ),
        None => format!(
            "because the principal does not exist. An operator can run {}",
            role_command("create", &principal, &[], action)
        ),
    };
    let resource = txn.entry.resources.first().cloned().unwrap_or_else(|| "*".to_owned());
    Refusal::Denied { principal, action: action.policy_name(), resource, hint }
}

/// Denies a request because of `check`. `approval_hint` is set if approvals would allow the request.
pub(super) fn denied(
    txn: &TxnBuilder<'_>,
    subject: &Subject,
    action: Action,
    check: &Check,
    evaluation: &Evaluation,
    approval_hint: Option<String>,
) -> Refusal {
    let (principal, roles) = (subject.principal.name.clone(), &subject.principal.roles);
    let explain = |cause: &str| {
        // The caller chooses the id, and an auditor may paste the command into a shell.
        let id = txn.caller.request_id.as_str();
        let is_plain = !id.starts_with('-')
            && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        let request_id = if is_plain { id } else { "REQUEST-ID" };
        format!("{cause}. An auditor can run `conclave policy explain {request_id}`")
    };
    // A built-in role is a good suggestion only for a principal who relies on built-in roles.
    let has_built_in_roles =
        !roles.is_empty() && roles.iter().all(|role| built_in_role(role).is_some());
    let statement = evaluation.verdict.decided_by.first().map_or("", String::as_str);
    let hint = approval_hint.unwrap_or_else(|| match evaluation.verdict.outcome {
        _ if statement == DELETION_PROTECTION => format!(
            "because the key was used in the last {} days. Disable the key and wait, or ask an \
             operator for `conclave access set --deletion-protection-days`",
            subject.settings.info().deletion_protection_days
        ),
        _ if statement == EMERGENCY_APPROVAL => {
            "because the domain has too few approvers. Operators \
             can give the role with `conclave access request --share-file`"
                .to_owned()
        }
        Outcome::ExplicitDeny(Layer::KeyPolicy) => {
            explain("with an explicit deny in the key policy")
        }
        Outcome::ExplicitDeny(Layer::Identity) => {
            explain("with an explicit deny in an identity policy")
        }
        Outcome::ImplicitDeny(Layer::KeyPolicy) => {
            explain("because the key policy does not allow the action")
        }
        _ if has_built_in_roles => {
            // Operators cannot change their own roles.
            let is_operator = roles.iter().any(|role| role == BuiltInRole::Operator.name());
            let operator = if is_operator { "Another operator" } else { "An operator" };
            let command = role_command("set-roles", &principal, roles, action);
            format!("because a role is missing. {operator} can run {command}")
        }
        _ => explain("because no identity policy allows the action"),
    });
    let resource = check.named.as_ref().unwrap_or(&check.resource).clone();
    Refusal::Denied { principal, action: check.action.clone(), resource, hint }
}

/// The command that gives a principal a built-in role for `action`.
fn role_command(command: &str, principal: &str, present: &[String], action: Action) -> String {
    // The roles differ in power, so the operator chooses among several.
    let names: Vec<_> = action.roles().iter().map(|role| role.name()).collect();
    let (needed, choice) = match names[..] {
        [] => ("ROLE", String::new()),
        [only] => (only, String::new()),
        _ => ("ROLE", format!(", where ROLE is {}", names.join(" or "))),
    };
    let roles: Vec<_> = present.iter().map(String::as_str).chain([needed]).collect();
    format!("`conclave principal {command} {principal} --role {}`{choice}", roles.join(" --role "))
}
