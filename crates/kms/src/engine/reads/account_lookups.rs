//! The accounts, for the parts of a node outside a decision. The records may be stale.

use std::collections::HashMap;
use std::sync::Arc;

use conclave_policy::AccountId;
use conclave_proto::{record, v1};
use conclave_store::Kind;

use super::accounts::{ACCOUNT_INDEX, CallerAccount};
use super::{Reads, misplaced};
use crate::engine::context::RequestContext;
use crate::engine::plan::DecideError;
use crate::model::account::{
    ACCOUNT_PRINCIPALS_MAX, ACCOUNT_ROLES_MAX, Account, account_record_id,
};

/// The account in which `ctx.caller` acts, unless it is the first.
///
/// # Errors
/// [`DecideError`] if a record cannot be read, or this node lacks the account of a session.
pub fn find_caller_account(
    ctx: &mut RequestContext<'_>,
) -> Result<Option<Arc<record::Account>>, DecideError> {
    let Some(id) = CallerAccount::find(ctx, None)?.account.further() else { return Ok(None) };
    reads(ctx).account(id)?.map(Some).ok_or_else(|| misplaced(account_record_id(id)))
}

/// The number of each further account by its name, removed accounts included.
///
/// # Errors
/// [`DecideError`] if the record cannot be read.
pub fn read_account_numbers(
    ctx: &mut RequestContext<'_>,
) -> Result<HashMap<String, u64>, DecideError> {
    let index = reads(ctx).unguarded_accounts()?;
    let numbers = index
        .entries()
        .filter_map(|entry| Some((entry.name.clone(), AccountId::parse(&entry.id)?.number())));
    Ok(numbers.collect())
}

/// The number of further accounts, without the removed ones.
///
/// # Errors
/// [`DecideError`] if the record cannot be read.
pub fn count_accounts(ctx: &mut RequestContext<'_>) -> Result<u32, DecideError> {
    let count = reads(ctx).unguarded_accounts()?.live_ids().count();
    Ok(u32::try_from(count).unwrap_or(u32::MAX))
}

/// The use of each quota, in the further account `only` or else in all accounts.
///
/// # Errors
/// [`DecideError`] if the record cannot be read.
pub fn read_quotas(
    ctx: &mut RequestContext<'_>,
    only: Option<&str>,
) -> Result<Vec<v1::QuotaUse>, DecideError> {
    let reads = reads(ctx);
    let index = reads.unguarded_accounts()?;
    let describe = |account: Account, (quota, kind, max): (&str, Kind, u32)| {
        let used = reads.unguarded_count(account, kind);
        v1::QuotaUse {
            account: account
                .further()
                .map_or_else(|| ctx.domain.account.clone(), |id| id.to_string()),
            account_name: index.name_of(account).unwrap_or_default().to_owned(),
            quota: quota.to_owned(),
            used,
            max,
            is_nearly_used: used > 0 && u64::from(used) * 10 >= u64::from(max) * 9,
        }
    };
    let rest = ctx.keys_max.saturating_sub(index.keys_reserved().try_into().unwrap_or(u32::MAX));
    let mut quotas =
        Vec::from_iter(only.is_none().then(|| describe(Account::First, ("keys", Kind::Key, rest))));
    for entry in index.entries().filter(|it| !it.removed && only.is_none_or(|id| it.id == id)) {
        let id = AccountId::parse(&entry.id).ok_or_else(|| misplaced(ACCOUNT_INDEX))?;
        let limits = [
            ("keys", Kind::Key, entry.keys_max),
            ("principals", Kind::Principal, ACCOUNT_PRINCIPALS_MAX),
            ("roles", Kind::Role, ACCOUNT_ROLES_MAX),
        ];
        quotas.extend(limits.map(|limit| describe(Account::Further(id), limit)));
    }
    Ok(quotas)
}

fn reads<'a>(ctx: &RequestContext<'a>) -> Reads<'a> {
    Reads::new(ctx.view, ctx.keyring, ctx.cache, &ctx.domain.account)
}
