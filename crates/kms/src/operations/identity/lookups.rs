//! Lookups in the node's own records, with which a listener identifies a caller. The decision
//! checks the results again, with guards.

use std::sync::Arc;

use conclave_crypto::Secret;

use crate::engine::authorize::session::find_end;
use crate::engine::context::RequestContext;
use crate::engine::reads::CallerAccount;
use crate::model::identity::issuer::Issuer;
use crate::model::identity::session::{Session, SessionToken};
use crate::operations::prelude::*;

/// The registered issuers.
///
/// # Errors
/// [`DecideError`] if a record cannot be read.
pub fn read_issuers(ctx: &mut RequestContext<'_>) -> Result<Vec<Arc<Issuer>>, DecideError> {
    TxnBuilder::new(ctx).reads.unguarded_issuers()
}

/// The session in a genuine session token, with its secret access key. The session may have ended.
///
/// # Errors
/// [`DecideError`] if a record cannot be read.
pub fn find_session(
    ctx: &mut RequestContext<'_>,
    token: &str,
) -> Result<Option<(Session, Secret)>, DecideError> {
    let Some(token) = SessionToken::parse(token) else { return Ok(None) };
    let mut reads = TxnBuilder::new(ctx).reads;
    match reads.unguarded_issuer(token.issuer_record)? {
        // The attacker with a node can forge tokens under a session key from before the theft.
        Some(issuer) if issuer.theft_ms == reads.theft_ms()? => Ok(token.decrypt(&issuer)),
        _ => Ok(None),
    }
}

/// The refusal for a session that has ended, for a call that makes no decision.
///
/// # Errors
/// [`DecideError`] if a record cannot be read.
pub fn find_session_end(
    ctx: &mut RequestContext<'_>,
    session: &Session,
) -> Result<Option<Refusal>, DecideError> {
    let home = CallerAccount::of_session(ctx, session)?;
    Ok(find_end(&mut TxnBuilder::in_account(ctx, &home), session)?.map(Refusal::from))
}
