//! The principals that the grants of a key can name.

use crate::model::refusal::principal::PrincipalProblem;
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
    if !is_known {
        return Err(principal.refuse(PrincipalProblem::UnknownAccount).into());
    }
    if principal.is_account() && account == owner {
        return Err(principal.refuse(PrincipalProblem::OwnAccount).into());
    }
    Ok(txn.domain.identity_arn(&principal.as_given()))
}
