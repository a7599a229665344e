//! The accounts, for the parts of a node outside a decision. The records may be stale.

use std::collections::HashMap;
use std::sync::Arc;

use conclave_policy::AccountId;
use conclave_proto::record;

use super::accounts::CallerAccount;
use super::{Reads, misplaced};
use crate::engine::context::RequestContext;
use crate::engine::plan::DecideError;
use crate::model::account::account_record_id;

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

fn reads<'a>(ctx: &RequestContext<'a>) -> Reads<'a> {
    Reads::new(ctx.view, ctx.keyring, ctx.cache, &ctx.domain.account)
}
