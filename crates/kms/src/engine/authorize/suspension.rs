//! What the suspension of a principal stops. The flag is in the record that each of its requests
//! guards, so no request commits after the suspension, whatever its credential or its grants.

use crate::engine::txn_builder::{Abort, TxnBuilder};
use crate::model::action::Action;
use crate::model::refusal::Refusal;

impl Action {
    /// A certificate must outlast a suspension, and a token must be able to replace a stolen one.
    pub const OPEN_TO_SUSPENDED_PRINCIPALS: [Self; 3] =
        [Self::GetCallerIdentity, Self::RenewCertificate, Self::EnrolClient];
}

/// Refuses a caller whose principal is suspended.
pub(crate) fn check_suspension(txn: &mut TxnBuilder<'_>, action: Action) -> Result<(), Abort> {
    // A subject has no principal.
    let is_subject = txn.caller.session.is_some() || action == Action::AssumeRoleWithWebIdentity;
    let is_open = is_subject || Action::OPEN_TO_SUSPENDED_PRINCIPALS.contains(&action);
    let name = &txn.caller.principal;
    if is_open || !txn.reads.principal(name)?.is_some_and(|it| it.is_stopped(txn.now_ms)) {
        return Ok(());
    }
    txn.mark_principal_unknown();
    txn.entry.decided_by = vec!["principal:suspended".to_owned()];
    Err(Refusal::PrincipalSuspended { name: name.clone() }.into())
}
