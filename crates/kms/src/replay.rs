//! The reply to a retry after the first attempt has committed. The retry is neither decided nor
//! audited again, since the first audit entry covers the request.

use crate::answer::IdempotencyRecord;
use crate::ctx::Ctx;
use crate::invalid::Invalid;
use crate::operation::{Request, RequestKind};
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
    let idempotency_key = ctx.keyring.token(&ctx.caller.principal, request_id);
    let answer = IdempotencyRecord::decrypt(ctx.keyring, &idempotency_key, answer)?;
    match &request.0 {
        RequestKind::Write(operation, fingerprint) if answer.fingerprint == fingerprint => {
            match answer.refusal() {
                Some(refusal) => Ok(Err(refusal)),
                None => Ok(Ok(operation.response(&answer.outcome()?, ctx.domain))),
            }
        }
        _ => Ok(Err(Invalid::RequestIdReused { request_id: request_id.to_owned() }.into())),
    }
}
