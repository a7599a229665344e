//! Gives a restored key its account, if the backup is older than the account.
//!
//! The journal has no principals, so the account comes back empty. AddAccountOperator repairs it.

use conclave_audit::parameters::ACCOUNT;
use conclave_proto::record;

use super::saved_key::SavedKey;
use crate::model::account::ACCOUNTS_MAX;
use crate::model::refusal::account::AccountRefusal;
use crate::model::refusal::journal::JournalRefusal;
use crate::operations::prelude::*;

/// Creates the account of `saved`, unless it exists.
pub(super) fn restore_account(txn: &mut TxnBuilder<'_>, saved: &SavedKey) -> Result<(), Abort> {
    let Some(id) = saved.key.account.further() else { return Ok(()) };
    txn.require(Feature::Accounts)?;
    txn.add_parameter(ACCOUNT, id.to_string());
    let accounts = txn.reads.accounts()?;
    if accounts.contains(id) {
        return Ok(());
    }
    if accounts.entries().len() >= ACCOUNTS_MAX {
        return Err(AccountRefusal::AccountLimit { max: ACCOUNTS_MAX }.into());
    }
    // In another history, the name can belong to somebody else. No name is worth a key.
    let spare = format!("restored-{id}");
    let stored = saved.account.clone().unwrap_or_default();
    for name in [&stored.name, &spare] {
        if !name.is_empty() && is_free(txn, name)? {
            let account = record::Account { id: id.to_string(), name: name.clone(), ..stored };
            txn.put_account(&account)?;
            txn.add_parameter("RestoredAccount", account.name);
            return Ok(());
        }
    }
    Err(Refusal::from(JournalRefusal::AccountUnusable { id: id.to_string() }).into())
}

/// Whether no account has the name, and no principal or approver has it as its prefix.
fn is_free(txn: &mut TxnBuilder<'_>, name: &str) -> Result<bool, DecideError> {
    let has_prefix = |other: &str| other.split_once('.').is_some_and(|(prefix, _)| prefix == name);
    Ok(txn.reads.accounts()?.id_of(name).is_none()
        && !txn.reads.settings()?.info().approvers.iter().any(|approver| has_prefix(approver))
        && txn.reads.find_name_of_first_account(has_prefix)?.is_none())
}
