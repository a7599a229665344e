//! The reply to a retry after the first attempt has committed. The retry is neither decided nor
//! audited again, since the first audit entry covers the request.

use crate::answer::Answer;
use crate::ctx::Ctx;
use crate::invalid::Invalid;
use crate::operation::{Asked, Request};
use crate::plan::DecideError;
use crate::refusal::Refusal;
use crate::response::Response;

/// Rebuilds the first attempt's reply from the encrypted idempotency record. Refuses a different
/// request with a reused request id.
///
/// # Errors
/// [`DecideError`] if the record cannot be decrypted or decoded.
pub fn replay(
    ctx: &Ctx<'_>,
    request: &Request,
    answer: &[u8],
) -> Result<Result<Response, Refusal>, DecideError> {
    let request_id = ctx.caller.request_id.as_str();
    let token = ctx.keyring.token(&ctx.caller.principal, request_id);
    let answer = Answer::open(ctx.keyring, &token, answer)?;
    match &request.0 {
        Asked::Change(change, fingerprint) if answer.fingerprint == fingerprint => {
            match answer.refusal() {
                Some(refusal) => Ok(Err(refusal)),
                None => Ok(Ok(change.response(&answer.kept()?, ctx.domain))),
            }
        }
        _ => Ok(Err(Invalid::RequestIdReused { request_id: request_id.to_owned() }.into())),
    }
}
