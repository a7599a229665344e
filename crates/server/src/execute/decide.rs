//! Calls the KMS engine with this node's records and keys. Nothing here commits.
//!
//! The engine (`conclave_kms`) is a pure function of a *view*, which is a consistent state of the
//! locally applied records, and the *keyring*, which has the decrypted keys of the domain. Only an
//! open (unsealed) node has a keyring. A rotation of the *domain key*, which encrypts the records,
//! makes the keyring stale until the node reloads the keyring.
//!
//! A *mutation* (a request that changes records) stores its reply in an *idempotency record*, so a
//! retry with the same request id gets the first reply and changes nothing.

use std::time::Duration;

use conclave_api::error::{RequestError, outcome_unknown, unavailable};
use conclave_crypto::SystemEntropy;
use conclave_kms::{
    Caller, DecideError, Decision, Plan, Refusal, Request, RequestContext, Response, decide, replay,
};
use conclave_replica::AppliedView;
use conclave_seal::keyring::IdempotencyRecordError;
use conclave_store::RecordId;
use tracing::error;

use crate::hosted::HostedDomain;

/// A generous limit on keyring reloads for a decision. Domain keys change only a few times a year.
const RELOADS_MAX: u32 = 8;

/// Whether the request would succeed against the locally applied records. Commits nothing.
pub(crate) fn would_succeed(
    hosted: &HostedDomain,
    caller: &Caller,
    request: &Request,
) -> Result<bool, RequestError> {
    let now_ms = hosted.replica.now_ms().unwrap_or_default();
    let decided = decide_request(hosted, caller, Duration::ZERO, request, now_ms)?;
    Ok(matches!(decided, Decision::Plan(Plan { reply: Ok(_), .. })))
}

/// Whether the locally applied records authorize the caller for this request.
pub(super) fn is_authorized(hosted: &HostedDomain, caller: &Caller, request: &Request) -> bool {
    let now_ms = hosted.replica.now_ms().unwrap_or_default();
    let authorized =
        with_context(hosted, caller, now_ms, |_, ctx| conclave_kms::is_authorized(ctx, request));
    matches!(authorized, Some(Ok(true)))
}

/// Whether the locally applied records may refuse the caller's credential.
pub(super) fn may_refuse_credential(
    hosted: &HostedDomain,
    caller: &Caller,
    request: &Request,
) -> bool {
    let now_ms = hosted.replica.now_ms().unwrap_or_default();
    let predicted = with_context(hosted, caller, now_ms, |_, ctx| {
        conclave_kms::may_refuse_credential(ctx, request)
    });
    matches!(predicted, Some(Ok(true)))
}

/// Builds the request for a scheduled action, from the locally applied records. `passed_ms` is a
/// time (milliseconds since 1970) that the clocks of a majority of the voters have passed.
pub(crate) fn scheduled_request(
    hosted: &HostedDomain,
    caller: &Caller,
    due: RecordId,
    passed_ms: u64,
) -> Result<Option<Request>, RequestError> {
    let now_ms = hosted.replica.now_ms().unwrap_or_default();
    let found =
        with_context(hosted, caller, now_ms, |_, ctx| Request::scheduled(ctx, due, passed_ms));
    found.transpose().map(Option::flatten).map_err(decision_failed)
}

/// Runs a lookup of the engine over the locally applied records. The lookup must need neither a
/// caller nor the time.
pub(crate) fn look_up<T>(
    hosted: &HostedDomain,
    lookup: impl FnMut(&mut RequestContext<'_>) -> Result<T, DecideError>,
) -> Result<T, RequestError> {
    look_up_as(hosted, &Caller::node(&hosted.name), lookup)
}

/// Like [`look_up`], for a lookup about `caller`.
pub(super) fn look_up_as<T>(
    hosted: &HostedDomain,
    caller: &Caller,
    mut lookup: impl FnMut(&mut RequestContext<'_>) -> Result<T, DecideError>,
) -> Result<T, RequestError> {
    let found = with_context(hosted, caller, 0, |_, ctx| lookup(ctx));
    found.ok_or_else(|| unavailable("this node is sealed"))?.map_err(decision_failed)
}

/// Like [`look_up`], for a lookup that needs the cluster time.
pub(crate) fn look_up_now<T>(
    hosted: &HostedDomain,
    mut lookup: impl FnMut(&mut RequestContext<'_>) -> Result<T, DecideError>,
) -> Result<T, RequestError> {
    let now_ms = hosted.replica.now_ms().ok_or_else(|| unavailable("cluster time is not known"))?;
    look_up(hosted, |ctx| {
        ctx.now_ms = now_ms;
        lookup(ctx)
    })
}

/// Decides from a consistent view of the records. Releases all locks before returning.
pub(super) fn decide_request(
    hosted: &HostedDomain,
    caller: &Caller,
    age: Duration,
    request: &Request,
    now_ms: u64,
) -> Result<Decision, RequestError> {
    let decided = with_context(hosted, caller, now_ms, |view, ctx| {
        if request.is_mutation() && !age.is_zero() && may_have_forgotten(view, now_ms, age) {
            return Err(outcome_unknown(
                "the idempotency record of the first attempt may have expired",
            ));
        }
        decide(ctx, request).map_err(decision_failed)
    });
    decided.unwrap_or_else(|| {
        Err(unavailable(
            "this node is sealed; retry on an open node, or follow the advice of `conclave status`",
        ))
    })
}

/// Calls `work` with a consistent view and a keyring with the domain keys of the view. `None` if
/// the node is not open, or cannot read its own member record.
///
/// A stale keyring is reloaded here, without waiting for the reconciler. If the reload fails, the
/// stale keyring is still safe: older records still decrypt, and the commit of a write fails,
/// because the record of the domain keys has changed.
fn with_context<T>(
    hosted: &HostedDomain,
    caller: &Caller,
    now_ms: u64,
    mut work: impl FnMut(&AppliedView<'_>, &mut RequestContext<'_>) -> T,
) -> Option<T> {
    let info = hosted.info()?;
    let mut reloads_left = RELOADS_MAX;
    loop {
        let access = hosted.with_keyring(|keyring| {
            let Some(keyring) = keyring else { return KeyringAccess::Sealed };
            let view = hosted.replica.view();
            if reloads_left > 0 && !keyring.knows_domain_keys_of(&view) {
                return KeyringAccess::Stale;
            }
            let Ok(member_region) = hosted.other_region(&view) else {
                return KeyringAccess::Sealed;
            };
            let mut ctx = RequestContext {
                view: &view,
                keyring,
                cache: &hosted.cache,
                entropy: &mut SystemEntropy,
                now_ms,
                node: &hosted.name,
                region: &hosted.region,
                member_region: member_region.as_deref(),
                domain: &info,
                keys_max: hosted.keys_max,
                caller,
            };
            KeyringAccess::Done(work(&view, &mut ctx))
        });
        match access {
            KeyringAccess::Done(done) => return Some(done),
            KeyringAccess::Sealed => return None,
            // The reload needs the keyring's lock, so the reload happens outside the closure.
            KeyringAccess::Stale => match hosted.refresh_keyring() {
                Ok(true) => reloads_left -= 1,
                Ok(false) | Err(_) => reloads_left = 0,
            },
        }
    }
}

enum KeyringAccess<T> {
    Done(T),
    Sealed,
    Stale,
}

/// Whether the store may have evicted the idempotency record of a first attempt that began `age`
/// ago. A retry could then take effect a second time.
fn may_have_forgotten(view: &AppliedView<'_>, now_ms: u64, age: Duration) -> bool {
    let began = now_ms.saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
    view.state().idempotency_horizon_ms().is_some_and(|horizon| horizon >= began)
}

/// Decrypts the reply that an earlier attempt of `request` has stored.
pub(super) fn replay_first_response(
    hosted: &HostedDomain,
    caller: &Caller,
    request: &Request,
    encrypted: &[u8],
    repeated: Option<&Refusal>,
) -> Result<Result<Response, Refusal>, RequestError> {
    let now_ms = hosted.replica.now_ms().unwrap_or_default();
    let replayed = |_: &AppliedView<'_>, ctx: &mut RequestContext<'_>| match replay(
        ctx, request, encrypted, repeated,
    ) {
        Err(DecideError::IdempotencyRecord(IdempotencyRecordError::UnknownEpoch { .. })) => {
            Err(outcome_unknown(
                "an earlier attempt took effect, but the domain key of its stored response is retired",
            ))
        }
        replayed => replayed.map_err(decision_failed),
    };
    with_context(hosted, caller, now_ms, replayed).unwrap_or_else(|| {
        Err(outcome_unknown("an earlier attempt took effect, but this node was sealed meanwhile"))
    })
}

/// Logs an internal error, and hides the details from the caller.
fn decision_failed(error: impl std::fmt::Display) -> RequestError {
    error!(%error, "a decision failed");
    unavailable("internal error; the node's log has the reason")
}
