//! The records with end dates that no other lookup returns, for the node's own calendar. Each call
//! reads one page from the node's own records. `ctx` must have the time.

use conclave_store::{Kind, RecordId};

use crate::calendar::RowKind;
use crate::engine::catalog::Allowance;
use crate::engine::context::RequestContext;
use crate::operations::prelude::*;

const PAGE_MAX: usize = 500;

/// The principals of all accounts, and the `after` for the next page, if any.
///
/// # Errors
/// [`DecideError`] if the records cannot be read.
pub fn read_principals(
    ctx: &mut RequestContext<'_>,
    after: Option<&RecordId>,
) -> Result<(Vec<v1::PrincipalInfo>, Option<RecordId>), DecideError> {
    let txn = TxnBuilder::new(ctx);
    let page = txn.reads.unguarded_page_of_domain(Kind::Principal, after, PAGE_MAX);
    let mut principals = Vec::new();
    for record in page.records {
        principals.extend(txn.reads.unguarded_principal(record)?.map(|it| it.info(txn.now_ms)));
    }
    Ok((principals, page.next))
}

/// The keys of all accounts whose imported material may be due, and the `after` for the next page.
/// The scheduled actions are sorted by time, so the search ends with the longest notice.
///
/// # Errors
/// [`DecideError`] if the records cannot be read.
pub fn read_expiring_keys(
    ctx: &mut RequestContext<'_>,
    after: Option<&RecordId>,
) -> Result<(Vec<v1::KeyMetadata>, Option<RecordId>), DecideError> {
    let txn = &mut TxnBuilder::new(ctx);
    let horizon_ms = txn.now_ms.saturating_add(RowKind::KeyMaterial.notice_ms(u64::MAX));
    let page = txn.reads.unguarded_page_of_domain(Kind::ScheduledAction, after, PAGE_MAX);
    let mut allowance = Allowance::of_turn();
    let mut keys = Vec::new();
    for due in page.records {
        if due.due_at().is_none_or(|at| at.0 > horizon_ms) {
            return Ok((keys, None));
        }
        if txn.reads.scheduled_stored_key(due)?.is_none()
            && let Some(id) = txn.reads.scheduled_key(due)?
            && let Some(outline) = txn.reads.unguarded_outline(id, &mut allowance)?
            && outline.has_expiring_material
            && let Some(key) = txn.reads.key(id)?
        {
            keys.push(key.metadata(&txn.domain_of(key.account)));
        }
        if allowance.is_spent() {
            return Ok((keys, Some(due)));
        }
    }
    Ok((keys, page.next))
}

/// The registered issuers.
///
/// # Errors
/// [`DecideError`] if the records cannot be read.
pub fn describe_issuers(ctx: &mut RequestContext<'_>) -> Result<Vec<v1::IssuerInfo>, DecideError> {
    let issuers = TxnBuilder::new(ctx).reads.unguarded_issuers()?;
    Ok(issuers.iter().filter(|it| it.is_registered()).map(|it| it.info()).collect())
}

/// The approvers in the access settings.
///
/// # Errors
/// [`DecideError`] if the record cannot be read.
pub fn read_approvers(ctx: &mut RequestContext<'_>) -> Result<Vec<String>, DecideError> {
    let settings = TxnBuilder::new(ctx).reads.settings()?;
    Ok(settings.info().approvers.clone())
}
