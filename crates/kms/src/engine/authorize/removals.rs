//! A removal ends the earlier approvals to give the same right; see `model/removal.rs`.
//!
//! Each removal raises a count, and an approval request is void once that count has changed. A count
//! needs no clock, and a removal need not find the open requests.
//!
//! A plan may remove a trust in order to add it with other terms. So once a plan has begun, its steps
//! ignore the removals of its own requester.

use conclave_audit::parameters::{MARKED, parameter};
use conclave_proto::audit::ApprovalStatement;

use crate::engine::plan::DecideError;
use crate::engine::txn_builder::TxnBuilder;
use crate::model::action::Action;
use crate::model::records::ApprovalRecord;
use crate::model::removal::{Right, add_removal, count_of_others};

/// Counts a request that has succeeded, if it is a removal.
pub(crate) fn record_removal(txn: &mut TxnBuilder<'_>, action: Action) -> Result<(), DecideError> {
    let Some(right) = Right::taken_by(action) else { return Ok(()) };
    // A script that repeats the present state must not end every approval. But whoever disables a
    // key, suspends a principal or an account, or disconnects a store again means it to stay so.
    let is_repetition = !txn.has_writes()
        && !matches!(right, Right::Use | Right::Activity | Right::Accounts | Right::KeyStores);
    if is_repetition || right == Right::Mark && parameter(&txn.entry, MARKED) == Some("true") {
        return Ok(());
    }
    let resources = Vec::from_iter(txn.entry.checks.iter().map(|check| check.resource.clone()));
    count_removal(txn, right, &resources)
}

/// Counts that the caller takes `right` away from the `resources`.
pub(crate) fn count_removal(
    txn: &mut TxnBuilder<'_>,
    right: Right,
    resources: &[String],
) -> Result<(), DecideError> {
    for record in txn.reads.removal_records(right, resources)? {
        txn.reads.guard(record);
        let old = txn.reads.unguarded_removals(record)?;
        let removals = add_removal(&old, &txn.caller.principal, txn.now_ms);
        txn.put_in_own_account(record, &removals);
    }
    Ok(())
}

/// When `right` was last taken away from `resource`, in cluster time; 0 if never. Share holders sign
/// offline, so their approvals have a time instead of a count.
pub(crate) fn find_last_removal_ms(
    txn: &mut TxnBuilder<'_>,
    right: Right,
    resource: &String,
) -> Result<u64, DecideError> {
    let Some(record) = txn.reads.removal_records(right, [resource])?.pop() else { return Ok(0) };
    txn.reads.guard(record);
    Ok(txn.reads.unguarded_removals(record)?.last_ms)
}

/// Whether a removal has ended the approval request. Adds no guard.
pub(crate) fn is_ended(
    txn: &mut TxnBuilder<'_>,
    open: &ApprovalRecord,
) -> Result<bool, DecideError> {
    let action = Action::ALL.iter().find(|action| action.name() == open.statement.action);
    let Some(&action) = action.filter(|_| open.steps.is_empty()) else { return Ok(false) };
    Ok(txn.unguarded(|txn| count_removals(txn, action, &open.statement))? != open.removals)
}

/// How often the rights that a request gives have been taken away.
pub(super) fn count_removals(
    txn: &mut TxnBuilder<'_>,
    action: Action,
    statement: &ApprovalStatement,
) -> Result<u64, DecideError> {
    let resources = match action {
        Action::RequestRole => vec![txn.domain.principal_arn(&statement.requester)],
        _ => statement.resources.clone(),
    };
    let mut count = 0;
    for right in Right::given_by(action) {
        for record in txn.reads.removal_records(*right, &resources)? {
            // A plan has more roles than a txn has guards. It gives nothing itself, and each step
            // guards its own count.
            if action != Action::RequestTrustPlan {
                txn.reads.guard(record);
            }
            count += txn.reads.unguarded_removals(record)?.count;
        }
    }
    Ok(count)
}

/// The same for a step of a plan, without the caller's own removals.
pub(crate) fn count_removals_of_others(
    txn: &mut TxnBuilder<'_>,
    action: Action,
    role: &str,
) -> Result<u64, DecideError> {
    let resource = txn.domain.role_arn(role);
    let mut count = 0;
    for right in Right::given_by(action) {
        for record in txn.reads.removal_records(*right, [&resource])? {
            count += count_of_others(&txn.reads.unguarded_removals(record)?, &txn.caller.principal);
        }
    }
    Ok(count)
}
