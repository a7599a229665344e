//! The messages of denials. A message names the layer and the next step, but reveals no policy.
//! Auditors find the whole explanation in the audit entry.
//!
//! A message names the missing action, and never a built-in role. Every built-in role is wider than
//! one request needs, and a second built-in role would join duties that belong apart.

use conclave_policy::{Layer, Outcome};

use super::check::Check;
use super::evaluation::Evaluation;
use super::subject::Subject;
use crate::engine::txn_builder::TxnBuilder;
use crate::model::access::{
    BuiltInRole, EMERGENCY_APPROVAL, EXEMPTION_PROTECTION, built_in_role, is_protection,
};
use crate::model::action::{Action, Scope};
use crate::model::refusal::Refusal;

/// Denies the request of a caller without a principal.
pub(super) fn unknown_principal(txn: &mut TxnBuilder<'_>, action: Action) -> Refusal {
    txn.mark_principal_unknown();
    let principal = txn.caller.principal.clone();
    let has_record = txn.reads.guard(txn.reads.principal_record_id(&principal)).is_some();
    let needed = action.policy_name();
    let create = |name: &str| {
        format!("`conclave principal create {name} --role ROLE`, with a role that allows {needed}")
    };
    let hint = match txn.caller.access_key_id {
        Some(id) => format!("because the access key {id} was deleted"),
        None if has_record => format!(
            "because the principal was removed. The name stays taken, so get a certificate with \
             a new name. An operator can then run {}",
            create("NEW-NAME")
        ),
        None => format!(
            "because the principal does not exist. An operator can run {}",
            create(&principal)
        ),
    };
    let resource = txn.entry.resources.first().cloned().unwrap_or_else(|| "*".to_owned());
    Refusal::Denied {
        principal,
        action: needed,
        resource,
        hint,
        approval_id: None,
        is_by_limit: false,
    }
}

/// Denies a caller of a further account a request that concerns the whole domain.
pub(crate) fn deny_outside_first_account(
    txn: &mut TxnBuilder<'_>,
    action: Action,
) -> Result<(), Refusal> {
    if txn.account().is_first() {
        return Ok(());
    }
    txn.entry.decided_by = vec![Scope::DOMAIN_REASON.to_owned()];
    Err(Refusal::Denied {
        principal: txn.caller.principal.clone(),
        action: action.policy_name(),
        resource: "*".to_owned(),
        hint: format!("because {}", Scope::DOMAIN_ONLY),
        approval_id: None,
        is_by_limit: false,
    })
}

/// Denies a request that the policies allow, but the share holders' terms do not.
pub(super) fn lacks_people(
    txn: &mut TxnBuilder<'_>,
    check: &Check,
    approval_hint: Option<String>,
    approval_id: Option<[u8; 16]>,
) -> Refusal {
    let terms = if txn.is_delegated { "issuer:terms" } else { "issuing-ca:two-person" };
    txn.entry.decided_by = vec![terms.to_owned()];
    Refusal::Denied {
        principal: txn.caller.principal.clone(),
        action: check.action.clone(),
        resource: check.resource.clone(),
        hint: approval_hint.unwrap_or_else(|| "because it needs a second person".to_owned()),
        approval_id,
        is_by_limit: false,
    }
}

/// Denies a request because of `check`. `cause` is set if approvals would allow the request, or if
/// the key was destroyed.
pub(super) fn denied(
    txn: &TxnBuilder<'_>,
    subject: &Subject,
    check: &Check,
    evaluation: &Evaluation,
    cause: Option<String>,
    approval_id: Option<[u8; 16]>,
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
    // A built-in role has no policy that an operator could extend.
    let has_built_in_roles =
        !roles.is_empty() && roles.iter().all(|role| built_in_role(role).is_some());
    // A role that allows this action on `*` would let the caller tag every key.
    let tags_new_key = check.resource == "*" && check.action == Action::TagResource.policy_name();
    let statement = evaluation.verdict.decided_by.first().map_or("", String::as_str);
    let stored_keys = check.key_id().map_or(0, |key| txn.reads.unguarded_count_stored_keys(key));
    let is_by_limit = evaluation.is_denied_by_limit();
    let hint = cause.unwrap_or_else(|| match evaluation.verdict.outcome {
        Outcome::ExplicitDeny(Layer::KeyPolicy) if is_by_limit => {
            explain("because the key policy allows no further use in this hour")
        }
        _ if is_by_limit => explain("because a role of the caller allows no further use in this hour"),
        _ if statement == EXEMPTION_PROTECTION => format!(
            "because the key is in use, and the tag {} would exempt it from the deletion protection. Give new keys the tag \
             when you create them. For this key, an operator must pause the protection",
            subject.settings.info().deletion_protection_except()
        ),
        _ if is_protection(statement) && stored_keys > 0 => format!(
            "because the key has stored keys ({stored_keys}), which clients may need at their next start. Destroy them, and \
             repeat the request after their final deletion; see `conclave stored-key list KEY --destroyed`"
        ),
        _ if is_protection(statement) => format!(
            "because the key was used in the last {} days, or a restore has lost its uses of that time. Disable the key, and repeat the \
             request when that time has passed",
            subject.settings.info().deletion_protection_days
        ),
        _ if statement == EMERGENCY_APPROVAL => {
            "because the domain has too few approvers. Operators \
             can give the role with `conclave access request --share-file`"
                .to_owned()
        }
        Outcome::ImplicitDeny(_) if check.lacks_role_for_account => {
            explain("because no role of the caller names the key's account in Resource")
        }
        Outcome::ImplicitDeny(_) if check.is_missing && check.other_account.is_some() => explain(
            "because the key does not exist, or its account does not share it for this action",
        ),
        Outcome::ImplicitDeny(Layer::Identity) if check.other_account.is_some() => {
            explain("because no identity policy allows the action in the key's account")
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
        _ if has_built_in_roles && !tags_new_key => {
            // Operators cannot change their own roles.
            let is_operator = roles.iter().any(|role| role == BuiltInRole::Operator.name());
            let operator = if is_operator { "another operator" } else { "an operator" };
            format!(
                "because a role is missing. Leave the request to a principal with this duty, or \
                 ask {operator} for a role that allows only {} on this resource",
                check.action
            )
        }
        _ => explain("because no identity policy allows the action"),
    });
    let resource = check.named.as_ref().unwrap_or(&check.resource).clone();
    Refusal::Denied {
        principal,
        action: check.action.clone(),
        resource,
        hint,
        approval_id,
        is_by_limit,
    }
}
