//! Client requests, after `rpc` has throttled and parsed them. `execute_request` runs these steps;
//! operators' commands, audit reads and the scheduler share steps 2 to 4 (`commit_request`):
//!
//! 1. Refuse at once if the node has no quorum, or is drained or stopping.
//! 2. Let `conclave_kms::decide` compute a `Plan` from the locally applied records: a reply, and a
//!    transaction with the writes and the audit entry. The decision needs the *keyring*, the
//!    decrypted keys of the domain, which only an *open* (unsealed) node has. A decision may
//!    first ask for slow cryptography with a stored key (RSA), which runs on another thread.
//! 3. Commit the transaction. If a record has changed since the decision, decide again. An
//!    operator's command can change Raft's voters in the same commit.
//! 4. Respond only after the commit, even for a denial. So each decision has an audit entry.
//!
//! A *mutation* (a request that changes records) stores its encrypted outcome in an *idempotency
//! record*. A retry with the same request id then gets the first outcome, and changes nothing. A
//! *revision* is the position of a transaction in the Raft log.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use conclave_crypto::SystemEntropy;
use conclave_kms::params::RequestId;
use conclave_kms::{
    Caller, DecideError, Decision, Plan, Refusal, Request, RequestContext, Response, decide, replay,
};
use conclave_replica::{AppliedView, Readiness};
use conclave_seal::Keyring;
use conclave_seal::keyring::IdempotencyRecordError;
use conclave_store::{RecordId, Revision, TxnBody};
use conclave_transport::Connection;
use tracing::error;

use crate::error::{ErrorKind, RequestError, outcome_unknown, revision_text, unavailable};
use crate::execute::commit::{COMMIT_TIMEOUT, Committed, NextStep, commit_decision, read_barrier};
use crate::execute::compute_pool::prepare_in_pool;
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::counters::RequestCounters;
use crate::node::throttle::Throttle;

/// A generous limit on keyring reloads for a decision. Domain keys change only a few times a year.
const REFRESHES_MAX: u32 = 8;
/// A change of the voters waits for the whole log to be applied, and then needs two commits.
const VOTER_CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// The identity and the age of a call, as sent by the client.
#[derive(Clone, Debug)]
pub(crate) struct CallMeta {
    pub(crate) request_id: RequestId,
    /// The time since the first attempt. Zero for the first attempt.
    pub(crate) age: Duration,
}

impl CallMeta {
    /// The request id, if this attempt is a retry.
    pub(crate) fn retry_of(&self) -> Option<RequestId> {
        (!self.age.is_zero()).then(|| self.request_id.clone())
    }
}

/// The response to a request, with the revision at which the operation took effect.
pub(crate) struct ExecutedRequest {
    pub(crate) response: Response,
    pub(crate) domain: String,
    pub(crate) revision: Revision,
}

/// Executes a request of a client.
pub(crate) async fn execute_request(
    node: &Node,
    connection: &Connection,
    meta: &CallMeta,
    request: Request,
) -> Result<ExecutedRequest, RequestError> {
    let hosted = node.require_quorum()?;
    let _request_guard = node.gate.enter()?;
    let caller = caller_of(connection, meta);
    // A new key pair depends on no record, so generate the pair once, before the first decision.
    // The work is expensive, so skip it for a caller whom the decision is going to deny.
    let request = if request.is_slow() && is_authorized(&hosted, &caller, &request) {
        prepare_in_pool(&caller.principal, request).await?
    } else {
        request
    };
    let counters = &node.request_counters;
    let outcome = tokio::select! {
        biased;
        outcome = commit_request(&hosted, counters, &caller, meta.age, &request, None) => outcome?,
        // A sealed node never has a quorum, and `commit_request` has a better error for this case.
        () = hosted.replica.quorum_lost(), if hosted.is_open() => {
            counters.outcome_unknown.fetch_add(1, Ordering::Relaxed);
            return Err(outcome_unknown("this node lost its quorum during the request"));
        }
    };
    let domain = hosted.domain_name();
    let (response, revision) = outcome.into_response(&domain)?;
    Ok(ExecutedRequest { response, domain, revision })
}

/// An operation that was committed together with its audit entry.
pub(crate) struct CommittedRequest {
    pub(crate) reply: Result<Response, Refusal>,
    pub(crate) revision: Revision,
    /// Whether a delayed attempt of the request could still succeed after this refusal:
    ///
    /// 1. The network holds back attempt A of a CreateKey by an unknown principal.
    /// 2. Attempt B is denied. Unknown principals get no idempotency record.
    /// 3. An operator creates the principal. Attempt A arrives, finds no record, and succeeds.
    may_succeed_later: bool,
}

impl CommittedRequest {
    /// The response with its revision, or the refusal. A refusal has a revision only if it holds
    /// for all attempts. Without the revision, the client in the example reports an unknown outcome.
    pub(crate) fn into_response(self, domain: &str) -> Result<(Response, Revision), RequestError> {
        match self.reply {
            Ok(response) => Ok((response, self.revision)),
            Err(refusal) => {
                let revision =
                    (!self.may_succeed_later).then(|| revision_text(domain, self.revision));
                Err(RequestError { revision, ..refusal.into() })
            }
        }
    }
}

/// Rejects and counts a request above the principal's rate.
pub(crate) fn check_rate(
    node: &Node,
    throttle: &Throttle,
    principal: &str,
) -> Result<(), RequestError> {
    let Err(wait) = throttle.take(principal, Instant::now()) else { return Ok(()) };
    node.request_counters.throttled.fetch_add(1, Ordering::Relaxed);
    let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX).max(1);
    let error = RequestError::named(
        ErrorKind::ResourceExhausted,
        "ThrottlingException",
        format!(
            "too many requests of this principal at this node; nothing was done, retry in {wait_ms} ms"
        ),
    );
    Err(RequestError { retry_after_ms: Some(wait_ms), ..error })
}

/// Describes the caller for decisions and audit entries.
pub(crate) fn caller_of(connection: &Connection, meta: &CallMeta) -> Caller {
    Caller {
        principal: connection.identity.name().to_owned(),
        certificate_serial: connection.identity.serial().to_owned(),
        source_address: connection.remote.to_string(),
        request_id: meta.request_id.clone(),
        retry_of: meta.retry_of(),
    }
}

/// Commits a request together with its audit entry. With `voters`, a successful request also
/// changes Raft's voters to these Raft ids.
pub(crate) async fn commit_request(
    hosted: &HostedDomain,
    counters: &RequestCounters,
    caller: &Caller,
    age: Duration,
    request: &Request,
    voters: Option<&[u64]>,
) -> Result<CommittedRequest, RequestError> {
    let outcome = decide_and_commit(hosted, counters, caller, age, request, voters).await;
    let count = |counter: &AtomicU64| counter.fetch_add(1, Ordering::Relaxed);
    match &outcome {
        Ok(CommittedRequest { reply: Ok(_), .. }) => count(&counters.committed),
        Ok(CommittedRequest { reply: Err(_), .. }) => count(&counters.refused),
        Err(_) => count(&counters.unavailable),
    };
    if outcome.as_ref().is_err_and(|error| error.kind == ErrorKind::OutcomeUnknown) {
        count(&counters.outcome_unknown);
    }
    outcome
}

async fn decide_and_commit(
    hosted: &HostedDomain,
    counters: &RequestCounters,
    caller: &Caller,
    age: Duration,
    request: &Request,
    voters: Option<&[u64]>,
) -> Result<CommittedRequest, RequestError> {
    let deadline = Instant::now() + voters.map_or(COMMIT_TIMEOUT, |_| VOTER_CHANGE_TIMEOUT);
    let readiness = hosted.replica.readiness();
    // Let a sealed node continue, because `decide_request` has a more helpful error.
    if !matches!(readiness, Readiness::Ready | Readiness::Sealed) {
        return Err(unavailable(format!("this node is {readiness}; retry on another node")));
    }
    // A listing needs current records. For other requests, the commit checks that each record
    // that the decision has read is unchanged.
    if request.needs_read_index() {
        read_barrier(hosted, deadline).await?;
    }
    // `commit_decision` would wait for the time. Refuse instead, so the client asks another node.
    if hosted.replica.now_ms().is_none() {
        return Err(unavailable("cluster time is not known yet; retry"));
    }
    let mut proposed = 0_u64;
    // `commit_decision` calls the closure again after each conflict and each slow computation.
    let committed = commit_decision(hosted, deadline, |now_ms| {
        let Plan { body, reply } = match decide_request(hosted, caller, age, request, now_ms)? {
            Decision::Plan(plan) => plan,
            Decision::Compute(computation) => {
                return Ok(NextStep::Compute(caller.principal.clone(), computation));
            }
        };
        proposed += 1;
        let voters = voters.filter(|_| reply.is_ok());
        let pending = PendingReply::new(reply, &body);
        Ok(match voters {
            Some(voters) => NextStep::ChangeVoters(voters.to_vec(), body, pending),
            None => NextStep::Commit(body, pending),
        })
    })
    .await;
    counters.conflicts.fetch_add(proposed.saturating_sub(1), Ordering::Relaxed);
    let Committed { revision, value: pending, first_response } = committed?;
    if let Some(encrypted) = first_response {
        // An earlier attempt was committed, so the decision of this attempt had no effect.
        let reply = replay_first_response(hosted, caller, request, &encrypted)?;
        return Ok(CommittedRequest { reply, revision, may_succeed_later: false });
    }
    let PendingReply { reply, may_succeed_later } = *pending;
    Ok(CommittedRequest { reply, revision, may_succeed_later })
}

/// The decision of this attempt, while its transaction waits for the commit.
struct PendingReply {
    reply: Result<Response, Refusal>,
    may_succeed_later: bool,
}

impl PendingReply {
    fn new(reply: Result<Response, Refusal>, txn: &TxnBody) -> Box<Self> {
        let (is_mutation, has_record) = (txn.idempotency_key.is_some(), !txn.response.is_empty());
        // Boxed to keep the future of each request small.
        Box::new(Self { reply, may_succeed_later: is_mutation && !has_record })
    }
}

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
pub(crate) fn is_authorized(hosted: &HostedDomain, caller: &Caller, request: &Request) -> bool {
    let now_ms = hosted.replica.now_ms().unwrap_or_default();
    let authorized =
        with_context(hosted, caller, now_ms, |_, ctx| conclave_kms::is_authorized(ctx, request));
    matches!(authorized, Some(Ok(true)))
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

/// Decides from a consistent view of the records. Releases all locks before returning.
fn decide_request(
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
            "this node is sealed; retry on an open node, or unseal it with `conclave operator unseal`",
        ))
    })
}

/// Calls `work` with a consistent view and a keyring with the domain keys of the view. `None` if
/// the node is not open.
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
    let mut run = |keyring: Option<&Keyring>, must_be_fresh: bool| {
        let Some(keyring) = keyring else { return KeyringAccess::NotOpen };
        let view = hosted.replica.view();
        if must_be_fresh && !keyring.knows_domain_keys_of(&view) {
            return KeyringAccess::Stale;
        }
        let mut ctx = RequestContext {
            view: &view,
            keyring,
            cache: &hosted.cache,
            entropy: &mut SystemEntropy,
            now_ms,
            node: &hosted.name,
            region: &hosted.region,
            domain: &info,
            keys_max: hosted.keys_max,
            caller,
        };
        KeyringAccess::Done(work(&view, &mut ctx))
    };
    for _ in 0..REFRESHES_MAX {
        match hosted.with_keyring(|keyring| run(keyring, true)) {
            KeyringAccess::Done(done) => return Some(done),
            KeyringAccess::NotOpen => return None,
            KeyringAccess::Stale => {}
        }
        let is_reloaded = hosted.refresh_keyring().unwrap_or(false);
        if !is_reloaded {
            break;
        }
    }
    match hosted.with_keyring(|keyring| run(keyring, false)) {
        KeyringAccess::Done(done) => Some(done),
        KeyringAccess::NotOpen | KeyringAccess::Stale => None,
    }
}

enum KeyringAccess<T> {
    Done(T),
    NotOpen,
    Stale,
}

/// Whether the store may have evicted the idempotency record of a first attempt that began `age`
/// ago. A retry could then take effect a second time.
fn may_have_forgotten(view: &AppliedView<'_>, now_ms: u64, age: Duration) -> bool {
    let began = now_ms.saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
    view.state().idempotency_horizon_ms().is_some_and(|horizon| horizon >= began)
}

fn replay_first_response(
    hosted: &HostedDomain,
    caller: &Caller,
    request: &Request,
    encrypted: &[u8],
) -> Result<Result<Response, Refusal>, RequestError> {
    let now_ms = hosted.replica.now_ms().unwrap_or_default();
    let replayed = |_: &AppliedView<'_>, ctx: &mut RequestContext<'_>| match replay(
        ctx, request, encrypted,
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
