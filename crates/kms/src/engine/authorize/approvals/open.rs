//! Opens an approval request, within the limits of its size and of a caller's requests.

use conclave_store::RecordId;

use crate::engine::authorize::removals::is_ended;
use crate::engine::plan::DecideError;
use crate::engine::txn_builder::TxnBuilder;
use crate::model::records::{APPROVALS_MAX, ApprovalRecord};

/// The statement must fit into a record and into an audit entry, beside all signatures.
const STATEMENT_BYTES_MAX: usize = 8 << 10;
/// The largest policies, and the trusts that get them.
const DOCUMENTS_BYTES_MAX: usize = 36 << 10;

/// Stores a new approval request, and deletes the caller's expired and ended requests. The inner error is a
/// sentence for the caller.
pub(super) fn open_request(
    txn: &mut TxnBuilder<'_>,
    id: RecordId,
    record: ApprovalRecord,
) -> Result<Result<(), &'static str>, DecideError> {
    if record.approval.statement.len() > STATEMENT_BYTES_MAX {
        return Ok(Err("The parameters are too long for an approval; shorten them"));
    }
    if txn.is_delegated
        && record.documents.iter().map(String::len).sum::<usize>() > DOCUMENTS_BYTES_MAX
    {
        return Ok(Err(
            "The policies and trusts are too long for one approval; split the role, or apply fewer roles at a time",
        ));
    }
    let mut others = 0;
    for other in txn.reads.approvals_of(&txn.caller.principal, APPROVALS_MAX) {
        if other == id {
            continue;
        }
        match txn.reads.unguarded_approval(other)? {
            Some(open) if open.is_expired(txn.now_ms) || is_ended(txn, &open)? => txn.delete(other),
            _ => others += 1,
        }
    }
    if others >= APPROVALS_MAX {
        return Ok(Err(
            "You have too many open approval requests; first run `conclave approval reject ID`",
        ));
    }
    let requester = txn.reads.principal_record_id(&txn.caller.principal);
    txn.put_child(requester, id, &record.encode());
    txn.keep_writes_after_refusal();
    txn.add_parameter("OpenedApproval", hex::encode(id.id()));
    Ok(Ok(()))
}
