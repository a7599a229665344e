//! Turns a request into a plan. Every request is authorized, performed and audited, in this order.

use crate::answer::Kept;
use crate::audit_entry::Told;
use crate::authorize::{Verdict, authorize};
use crate::computation::Computation;
use crate::ctx::Ctx;
use crate::operation::{Asked, Request};
use crate::plan::{DecideError, Plan};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::work::{Stop, Work};

/// The result of [`decide`].
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "callers destructure the value at once")]
pub enum Decision {
    /// The transaction to commit, and the reply to send afterwards.
    Plan(Plan),
    /// Run the computation, then decide the request again.
    Compute(Computation),
}

/// Decides a request and runs slow computations on the current thread. For tests and benchmarks.
///
/// # Errors
/// See [`decide`].
pub fn decide_whole(ctx: &mut Ctx<'_>, request: &Request) -> Result<Plan, DecideError> {
    loop {
        match decide(ctx, request)? {
            Decision::Plan(plan) => return Ok(plan),
            Decision::Compute(computation) => computation.run(),
        }
    }
}

/// Decides a request.
///
/// # Errors
/// [`DecideError`] if the node cannot decide. The server must then skip the commit and report an
/// internal error.
pub fn decide(ctx: &mut Ctx<'_>, request: &Request) -> Result<Decision, DecideError> {
    let mut work = Work::new(ctx);
    let mut verdict = match request.0 {
        Asked::Due(_) => Verdict::Due,
        Asked::Approved(_) => Verdict::Approved,
        _ => {
            let principal = work.reads.principal(&work.caller.principal)?;
            authorize(principal.as_deref(), request.action())
        }
    };
    let done = match &verdict {
        Verdict::Allowed { .. } | Verdict::Due | Verdict::Approved => perform(&mut work, request),
        Verdict::Denied { .. } => Err(denied(&work, request).into()),
    };
    let reply = match done {
        Ok(done) => Ok(done),
        Err(Stop::Refused(refusal)) => {
            // An operation can deny a caller with the right role, as RetireGrant does.
            let is_denied = matches!(refusal, Refusal::Denied { .. });
            if is_denied && matches!(verdict, Verdict::Allowed { .. }) {
                verdict = Verdict::Denied { known: true };
            }
            Err(refusal)
        }
        Err(Stop::Failed(error)) => return Err(error),
        Err(Stop::Unfinished(computation)) => return Ok(Decision::Compute(computation)),
    };
    work.finish(request, &verdict, reply).map(Decision::Plan)
}

/// Checks the caller's roles against the local view. The result is only advisory: [`decide`] checks
/// again, with guards.
///
/// # Errors
/// [`DecideError`] if the principal's record cannot be read.
pub fn may_ask(ctx: &mut Ctx<'_>, request: &Request) -> Result<bool, DecideError> {
    let mut work = Work::new(ctx);
    let principal = work.reads.principal(&work.caller.principal)?;
    Ok(matches!(authorize(principal.as_deref(), request.action()), Verdict::Allowed { .. }))
}

/// A response and, for a mutation, the outcome to store for retries.
pub(crate) type Performed = (Response, Option<Kept>);

fn perform(work: &mut Work<'_>, request: &Request) -> Result<Performed, Stop> {
    match &request.0 {
        Asked::Use(operation)
        | Asked::List(operation)
        | Asked::Due(operation)
        | Asked::Approved(operation) => Ok((operation.perform(work)?, None)),
        Asked::Change(operation, _) => {
            let kept = operation.perform(work)?;
            Ok((operation.response(&kept, work.domain), Some(kept)))
        }
    }
}

fn denied(work: &Work<'_>, request: &Request) -> Refusal {
    let resource = Told::by(request.operation(), work.domain).resources.into_iter().next();
    Refusal::Denied {
        principal: work.caller.principal.clone(),
        action: request.action(),
        resource: resource.unwrap_or_else(|| "*".to_owned()),
    }
}
