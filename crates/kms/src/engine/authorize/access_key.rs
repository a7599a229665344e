//! The check of an access key's expiry, before any policy. The listener has verified the signature
//! by then, so only the key's holder learns of the expiry.

use crate::engine::txn_builder::{Abort, TxnBuilder};
use crate::model::refusal::Refusal;

/// Checks the access key of the caller, if any. A deleted key makes its caller unknown instead.
pub(crate) fn check_access_key(txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
    let Some(id) = txn.caller.access_key_id else { return Ok(()) };
    let Some(owner) = txn.reads.principal(&txn.caller.principal)? else { return Ok(()) };
    if owner.access_key(id).is_some_and(|key| key.is_expired(txn.now_ms)) {
        txn.mark_principal_unknown();
        txn.entry.decided_by = vec!["access-key:expired".to_owned()];
        return Err(Refusal::AccessKeyExpired { id }.into());
    }
    Ok(())
}
