//! Lookups and checks shared by the operations on accounts.

use conclave_audit::parameters::ROLES;
use conclave_proto::record;
use conclave_store::Kind;

use crate::model::access::BuiltInRole;
use crate::model::principal::PrincipalName;
use crate::model::refusal::account::AccountRefusal;
use crate::operations::prelude::*;
use crate::params::AccountName;

/// A further account that has not been removed.
pub(super) struct LiveAccount {
    pub(super) account: Account,
    /// A copy for editing and writing back.
    pub(super) stored: record::Account,
}

pub(super) fn find_account(
    txn: &mut TxnBuilder<'_>,
    name: &AccountName,
) -> Result<LiveAccount, Abort> {
    txn.require(Feature::Accounts)?;
    let unknown = || AccountRefusal::Unknown { name: name.as_str().to_owned() };
    let id = txn.reads.accounts()?.id_of(name.as_str()).ok_or_else(unknown)?;
    let stored = txn.reads.account(id)?.filter(|it| !it.removed).ok_or_else(unknown)?;
    Ok(LiveAccount { account: Account::Further(id), stored: (*stored).clone() })
}

/// Refuses a raise of one account's quota from `old` to `new`, unless the quotas of all further
/// accounts and the keys of the first account then fit into the domain's quota.
pub(super) fn require_room_for_quota(
    txn: &mut TxnBuilder<'_>,
    old: u32,
    new: u32,
) -> Result<(), Abort> {
    if new <= old {
        return Ok(());
    }
    let of_others = txn.reads.accounts()?.keys_reserved() - u64::from(old);
    let shared = u64::from(txn.keys_max).saturating_sub(of_others);
    let for_first = shared.checked_sub(new.into()).and_then(|rest| u32::try_from(rest).ok());
    if for_first.is_some_and(|max| txn.reads.has_fewer(Account::First, Kind::Key, max + 1)) {
        return Ok(());
    }
    let left = shared.saturating_sub(txn.reads.count(Account::First, Kind::Key).into());
    Err(AccountRefusal::QuotaTooLarge { left }.into())
}

/// Under terms with marks, the operator gets one, so the request needs a second person. The name is
/// new, and only the offline CA or a token of the same request can certify it.
pub(super) fn put_operator(
    txn: &mut TxnBuilder<'_>,
    account: Account,
    name: &PrincipalName,
) -> Result<(), DecideError> {
    let stored = record::Principal {
        name: name.as_str().to_owned(),
        roles: vec![BuiltInRole::Operator.name().to_owned()],
        created_ms: txn.now_ms,
        marked: txn.reads.requires_marks()?,
        ..Default::default()
    };
    txn.put_new_principal(account, stored)
}

/// The name is a parameter too, because approvers see only targets and parameters.
pub(super) fn describe_account(audit: &mut AuditFields<'_>, name: &AccountName) {
    audit.add_resource(format!("account/{}", name.as_str()));
    audit.put("AccountName", name.as_str());
}

/// The operators are no targets of authorization, because they are not in the caller's account.
pub(super) fn describe_operators(audit: &mut AuditFields<'_>, operators: &[PrincipalName]) {
    let names: Vec<_> = operators.iter().map(PrincipalName::as_str).collect();
    for name in &names {
        audit.add_resource(format!("principal/{name}"));
    }
    audit.put("Principals", &names.join(","));
    audit.put(ROLES, BuiltInRole::Operator.name());
}
