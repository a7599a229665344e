//! The accounts in an entry.
//!
//! All accounts of a domain share one chain. The entry of a *further account's* caller has the
//! parameter `CallerAccount`, and a key's ARN has the key's account. The auditors of the first
//! account read whole entries, and those of a further account get an [`AccountView`].

mod domain_changes;
mod explanation;
mod view;

use conclave_proto::audit::{Entry, Outcome};

pub use self::domain_changes::binds_all_accounts;
pub use self::explanation::explanation_part;
pub use self::view::{AccountView, OTHER_ACCOUNT};
use crate::action::AuditAction;
use crate::parameters::{ACCOUNT, ALL_ACCOUNTS, CALLER_ACCOUNT, parameter};

/// The start of the ARN of a key or an alias.
const KMS_ARN_PREFIX: &[u8] = b"arn:aws:kms:";

/// The 12 digits of the caller's account. `None` for the first account and for a node.
pub fn caller_account(entry: &Entry) -> Option<&str> {
    parameter(entry, CALLER_ACCOUNT)
}

/// The further account whose aliases an entry changes. Only its own callers and a restore can.
pub(crate) fn alias_account(entry: &Entry) -> Option<&str> {
    match AuditAction::of(entry) {
        Some(AuditAction::RestoreKey) => parameter(entry, ACCOUNT),
        _ => caller_account(entry),
    }
}

/// The account in the ARN of a key or an alias. `None` for another resource.
pub fn key_account(resource: &str) -> Option<&str> {
    str::from_utf8(key_account_bytes(resource.as_bytes())?).ok()
}

/// Like [`key_account`], for the index, which does not decode entries.
pub(crate) fn key_account_bytes(resource: &[u8]) -> Option<&[u8]> {
    resource.strip_prefix(KMS_ARN_PREFIX)?.split(|byte| *byte == b':').nth(1)
}

/// Whether an entry belongs into the listings of a further account: its caller or its key is the
/// account's, or it has changed this account or all accounts from outside. A recovery concerns every
/// account, because it may have cut requests from the log.
pub(crate) fn concerns(entry: &Entry, account: &str) -> bool {
    caller_account(entry) == Some(account)
        || key_accounts(entry).any(|it| it == account)
        || changes_account(entry, account)
        || changes_account(entry, ALL_ACCOUNTS)
        || is_recovery(entry)
}

/// False if the canonical encoding of an entry shows at a glance that it does not concern `account`.
pub fn may_concern(encoded: &[u8], account: &str) -> bool {
    /// The name and the value of the pair `Account=*`.
    const FOR_ALL: &str = "Account\x12\x01*";
    [account, FOR_ALL, AuditAction::RecoverDomain.name()].into_iter().map(str::as_bytes).any(
        |text| encoded.windows(text.len()).any(|window| window[0] == text[0] && window == text),
    )
}

/// Replaces a resource in an entry and in its checks.
pub fn replace_resource(entry: &mut Entry, old: &str, new: &str) {
    let checked = entry.checks.iter_mut().map(|check| &mut check.resource);
    for resource in entry.resources.iter_mut().chain(checked).filter(|it| *it == old) {
        new.clone_into(resource);
    }
}

/// The accounts of all keys and aliases among the resources and the checks.
fn key_accounts(entry: &Entry) -> impl Iterator<Item = &str> {
    let checked = entry.checks.iter().map(|check| &check.resource);
    entry.resources.iter().chain(checked).filter_map(|resource| key_account(resource))
}

fn changes_account(entry: &Entry, account: &str) -> bool {
    entry.outcome() == Outcome::Success && parameter(entry, ACCOUNT) == Some(account)
}

fn is_recovery(entry: &Entry) -> bool {
    entry.outcome() == Outcome::Success && entry.action == AuditAction::RecoverDomain.name()
}
