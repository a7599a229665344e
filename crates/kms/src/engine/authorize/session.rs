//! The check of temporary credentials, before any policy. The reads are guards, so no request
//! commits after the removal of its issuer, its trust, its role or its account.

use crate::engine::plan::DecideError;
use crate::engine::txn_builder::{Abort, TxnBuilder};
use crate::model::action::Action;
use crate::model::identity::session::Session;
use crate::model::refusal::identity::IdentityRefusal;

/// Checks the session of the caller, if any, and adds the session to the audit entry.
pub(crate) fn check_session(txn: &mut TxnBuilder<'_>, action: Action) -> Result<(), Abort> {
    let Some(session) = txn.caller.session.as_deref() else { return Ok(()) };
    session.describe(&mut txn.entry);
    let refusal = match find_end(txn, session)? {
        Some(ended) => ended,
        None if is_open_to_sessions(action) => return Ok(()),
        None => IdentityRefusal::NeedsPrincipal { action: action.policy_name() },
    };
    txn.mark_principal_unknown();
    txn.entry.decided_by = vec!["session:refused".to_owned()];
    Err(refusal.into())
}

/// The refusal for a session that has ended. `txn` must be in the session's account.
pub(crate) fn find_end(
    txn: &mut TxnBuilder<'_>,
    session: &Session,
) -> Result<Option<IdentityRefusal>, DecideError> {
    let account = txn.account();
    let (reads, content) = (&mut txn.reads, &session.content);
    let cause = if session.is_expired(txn.now_ms) {
        "their time is over"
    } else if reads.theft_ms()? != content.theft_ms {
        "the domain was recovered, or a stolen node was removed"
    } else if !reads
        .issuer(&session.issuer)?
        .is_some_and(|it| it.keeps_sessions_of(content.issuer_key_id))
    {
        "the issuer or its key was removed, or an operator has ended the issuer's sessions"
    } else if reads.is_account_removed(account)? {
        "the account was removed"
    } else if reads.role(&content.role)?.is_none() {
        "the role was deleted"
    } else if !reads.trusts(&content.role)?.trusts.iter().any(|it| it.id == content.trust_id) {
        "the trust was removed"
    } else {
        return Ok(None);
    };
    Ok(Some(IdentityRefusal::Ended { principal: session.principal(), cause }))
}

/// Sessions manage and use keys, and only read the rest. So a session creates no lasting credential,
/// and is no second name with which a person approves a request or extends their own rights.
fn is_open_to_sessions(action: Action) -> bool {
    let name = action.policy_name();
    action == Action::ExportAudit
        || ["kms:", "conclave:Get", "conclave:List"].iter().any(|start| name.starts_with(start))
}
