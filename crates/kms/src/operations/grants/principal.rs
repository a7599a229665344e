//! The principals that the grants of a key can name.

use crate::operations::prelude::*;
use crate::params::PrincipalRef;

/// The ARN of `principal` in a grant for a key of `owner`. A bare name means the caller's account.
///
/// Refuses an unknown account. Also refuses the whole of `owner`: there, a grant stands in for the
/// roles too, so every principal would gain the key.
pub(super) fn resolve_principal(
    txn: &mut TxnBuilder<'_>,
    principal: &PrincipalRef,
    owner: Account,
) -> Result<String, Abort> {
    let (account, is_known) = match principal.other_account(txn.domain) {
        Some(id) => (txn.account_with_id(id), txn.knows_account(id)?),
        None => (txn.account(), true),
    };
    let given = principal.as_given();
    if !is_known || principal.is_account() && account == owner {
        return Err(Refusal::InvalidPrincipal { given }.into());
    }
    Ok(txn.domain.identity_arn(&given))
}
