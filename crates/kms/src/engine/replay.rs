//! The reply to a retry after the first attempt has committed. The retry has no effect and no audit
//! entry of its own, since the first audit entry covers the request.
//!
//! The server calls [`replay`] when the store reports that a mutation with the same *idempotency
//! key* (an HMAC of the caller's name and the request id) has already committed. The store then
//! returns the first attempt's *idempotency record*: the encrypted outcome, and a hash of the
//! request (the *fingerprint*).

use super::context::RequestContext;
use super::idempotency::IdempotencyRecord;
use super::plan::DecideError;
use super::reads::CallerAccount;
use super::request::{Request, RequestKind};
use super::response::Response;
use crate::model::refusal::Refusal;
use crate::model::refusal::invalid::Invalid;

/// Rebuilds the first attempt's reply from the encrypted idempotency record. Refuses a different
/// request with a reused request id. `repeated` is the refusal in the retry's own plan, if any.
///
/// # Errors
/// [`DecideError`] if the record cannot be decrypted or decoded.
pub fn replay(
    ctx: &RequestContext<'_>,
    request: &Request,
    encrypted: &[u8],
    repeated: Option<&Refusal>,
) -> Result<Result<Response, Refusal>, DecideError> {
    let request_id = ctx.caller.request_id.as_str();
    let home = CallerAccount::find(ctx, request.operation().chosen_account())?;
    let idempotency_key = ctx.caller.idempotency_key(ctx.keyring, home.account);
    let stored = IdempotencyRecord::decrypt(ctx.keyring, &idempotency_key, encrypted)?;
    match &request.kind {
        RequestKind::Write(operation, fingerprint) if stored.fingerprint == fingerprint => {
            match stored.refusal(repeated) {
                Some(refusal) => Ok(Err(refusal)),
                None => Ok(Ok(operation.response(&stored.outcome()?, &home.domain))),
            }
        }
        _ => Ok(Err(Invalid::RequestIdReused { request_id: request_id.to_owned() }.into())),
    }
}
