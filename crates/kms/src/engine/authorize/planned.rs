//! Checks against a policy or a key that is not stored yet. Both assume all possible approvals.

use std::sync::LazyLock;

use conclave_policy::{IdentityPolicy, Mode, Policies, Policy, PolicyKind};

use super::check::{Check, evaluate_all, read_meaning};
use super::subject::Subject;
use crate::engine::abort::Abort;
use crate::engine::plan::DecideError;
use crate::engine::reads::key_record_id;
use crate::engine::txn_builder::TxnBuilder;
use crate::model::action::Action;
use crate::model::key_ref::{AliasName, DomainInfo, KeyId};
use crate::model::records::{EditableKey, KeyPolicyRecord, KeyRecord};
use crate::model::refusal::Refusal;

/// The lockout check: the new policy of `key` must let the caller replace it again, with all possible
/// approvals, but without temporary roles. Ignores the identity policies, which an operator can repair.
/// `domain` is the domain of the key, which for a new replica is not our own.
pub(crate) fn check_lockout(
    txn: &mut TxnBuilder<'_>,
    key: (&DomainInfo, KeyId),
    policy: &Policy,
) -> Result<(), Abort> {
    let Some(mut subject) = Subject::read(txn)? else { return Err(Refusal::PolicyLockout.into()) };
    let present_roles = subject.role_names.clone();
    subject.role_names.retain(|role| subject.principal.roles.contains(role));
    if allows_policy_change(txn, &subject, key, policy)? {
        return Ok(());
    }
    subject.role_names = present_roles;
    Err(match allows_policy_change(txn, &subject, key, policy)? {
        true => Refusal::PolicyLockoutAfterTemporaryRole.into(),
        false => Refusal::PolicyLockout.into(),
    })
}

fn allows_policy_change(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    (domain, key): (&DomainInfo, KeyId),
    policy: &Policy,
) -> Result<bool, DecideError> {
    static ALLOW_ALL: LazyLock<Policy> = LazyLock::new(|| {
        let text = r#"{"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}"#;
        Policy::parse(text, PolicyKind::Identity).expect("the policy is valid")
    });
    let action = Action::PutKeyPolicy.policy_name();
    let check = match txn.reads.key(key)?.filter(|_| domain == txn.domain) {
        Some(key) => Check::of_key(txn, subject, action, key)?,
        None => Check::new(action, domain.key_arn(key)),
    };
    let identity = &[IdentityPolicy { role: "", name: "", policy: &ALLOW_ALL, is_built_in: true }];
    let meaning = read_meaning(txn, [policy])?;
    let policies = Policies { mode: Mode::Strict, meaning, key_policy: Some(policy), identity };
    Ok(check.evaluate(txn, subject, policies, subject.approvals_max())?.is_allowed())
}

/// Whether the caller could perform `action` on a new key with this alias and this policy.
pub(crate) fn allows_use_of_new_key(
    txn: &mut TxnBuilder<'_>,
    action: &str,
    (key, alias): (&EditableKey, &AliasName),
    policy: &str,
) -> Result<bool, DecideError> {
    let Some(subject) = Subject::read(txn)? else { return Ok(false) };
    let unusable = |source| DecideError::Record { record: key_record_id(key.key_id()), source };
    let key = KeyRecord::decode(&key.encode()).map_err(unusable)?;
    let policy = KeyPolicyRecord::decode(&KeyPolicyRecord::encode(policy)).map_err(unusable)?;
    let names = (action.to_owned(), txn.key_arn(&key));
    let check = Check::of_planned_key(names, (key.into(), policy.into()), alias);
    let evaluations = evaluate_all(txn, &subject, &[check], subject.approvals_max())?;
    Ok(evaluations.iter().all(|it| it.is_allowed()))
}
