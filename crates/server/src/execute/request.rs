//! Executes a request, after `rpc` has throttled and parsed the request.
//!
//! 1. Refuse at once if the node has no quorum, or is drained or stopping. Full disks stop most
//!    requests here too (`restriction.rs`), and doubtful clocks a deletion (`clock_check.rs`).
//! 2. Decide from the locally applied records (`decide.rs`). The result is a reply, and a
//!    transaction with the writes and the audit entry.
//! 3. Commit the transaction (`commit.rs`). If a record has changed since the decision, decide
//!    again.
//! 4. Respond only after the commit, even for a denial. So each decision has an audit entry.
//!    The exception is a credential that is refused again and again (`refused_credential.rs`).
//!
//! A few requests about multi-region keys need a dry run in a linked domain before step 3, and wait
//! for that domain before step 4 (`follow_up.rs`). A change may likewise wait for the journal.
//! A key of a store needs the answer of its device before step 3 (`store_questions.rs`).
//!
//! Operators' commands, audit reads and the scheduler share steps 2 to 4 (`commit_request`).
//!
//! A sealed node has no keys, and takes no part in Raft. Such a node passes the checks for the
//! quorum on purpose, so that step 2 can refuse with the advice to unseal the node.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use conclave_api::ExecutedRequest;
use conclave_api::error::{
    ErrorKind, RequestError, internal, invalid, outcome_unknown, unavailable,
};
use conclave_kms::key_stores::StoreQuestion;
use conclave_kms::links::LinkQuestion;
use conclave_kms::{Action, Caller, Decision, Plan, Refusal, Request, Response};
use conclave_proto::RefusalCause;
use conclave_replica::{Arrival, Readiness};

use crate::disk_space::actions::{Fate, fate_of};
use crate::execute::clock_check::check_clocks;
use crate::execute::commit::{
    COMMIT_TIMEOUT, Committed, NextStep, Sender, commit_decision, read_barrier,
};
use crate::execute::compute_pool::prepare_in_pool;
use crate::execute::decide::{
    decide_request, is_authorized, may_refuse_credential, replay_first_response,
};
use crate::execute::erasure_date::add_erasure_date;
use crate::execute::follow_up::{follow_up, wait_until_saved};
use crate::execute::outcome::{CommittedRequest, ReplyScope};
use crate::execute::refused_credential::refuse_repetition;
use crate::execute::restriction::{check_restriction, take_ration};
use crate::execute::store_questions::ask_store;
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::counters::RequestCounters;

/// A change of the voters waits for the whole log to be applied, and then needs two commits.
const VOTER_CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// How far a request has come.
#[expect(clippy::large_enum_variant, reason = "a box would cost every request an allocation")]
enum Progress {
    Committed(CommittedRequest),
    /// Nothing is committed. The request needs an answer first.
    Ask(Question),
    /// Nothing is committed. This node's records refuse the caller's credential.
    RefusedCredential,
}

/// A call that must end before the next decision.
enum Question {
    Link(Box<LinkQuestion>),
    Store(Box<StoreQuestion>),
}

/// What a commit does beyond the ordinary.
#[derive(Clone, Copy)]
struct CommitOptions<'a> {
    /// A successful request also changes Raft's voters to these Raft ids.
    voters: Option<&'a [u64]>,
    /// Whether a decision that refuses the credential is committed too.
    commits_refused_credential: bool,
    arrival: Arrival,
}

/// Executes a request of a client. `age` is the time since the client's first attempt.
pub(crate) fn execute_request(
    node: &Node,
    caller: &Caller,
    age: Duration,
    request: Request,
) -> impl Future<Output = Result<ExecutedRequest, RequestError>> {
    execute_arrived_request(node, caller, age, request, Arrival::Alone)
}

/// Like [`execute_request`], and tells the proposer whether the request is a joined call.
pub(crate) async fn execute_arrived_request(
    node: &Node,
    caller: &Caller,
    age: Duration,
    request: Request,
    arrival: Arrival,
) -> Result<ExecutedRequest, RequestError> {
    let (action, began) = (request.action(), Instant::now());
    let executed = admit_and_commit(node, caller, age, request, arrival).await;
    let error = executed.as_ref().err().map(|error| error.kind);
    node.request_counters.times.observe(action, error, began.elapsed());
    executed
}

async fn admit_and_commit(
    node: &Node,
    caller: &Caller,
    age: Duration,
    request: Request,
    arrival: Arrival,
) -> Result<ExecutedRequest, RequestError> {
    let hosted = node.require_quorum()?;
    let _request_guard = node.gate.enter()?;
    check_restriction(&hosted, request.action()).inspect_err(|_| {
        node.request_counters.unavailable.fetch_add(1, Ordering::Relaxed);
    })?;
    if matches!(request.action(), Action::ScheduleKeyDeletion | Action::DestroyStoredKey) {
        // Boxed to keep the future of each request small.
        Box::pin(check_clocks(node, &hosted)).await?;
    }
    let mut options = CommitOptions { voters: None, commits_refused_credential: false, arrival };
    // A costly request would take a turn of the name's owner, or a read barrier, before its decision.
    if request.is_costly() && may_refuse_credential(&hosted, caller, &request) {
        Box::pin(refuse_repetition(node, &hosted, caller, &request)).await?;
        options.commits_refused_credential = true;
    }
    // A new key pair depends on no record, so generate the pair once, before the first decision.
    // The work is expensive, so skip it for a caller whom the decision is going to deny.
    let request = if request.is_slow() && is_authorized(&hosted, caller, &request) {
        prepare_in_pool(hosted.accounts.holder_of(caller), request).await?
    } else {
        request
    };
    let counters = &node.request_counters;
    let outcome = loop {
        let question = tokio::select! {
            biased;
            progress = advance_request(&hosted, counters, caller, age, &request, options) => {
                match progress? {
                    Progress::Committed(CommittedRequest {
                        reply: Ok(created @ Response::ManagedKeyCreated(_)), revision, ..
                    }) => {
                        if created.awaits_journal(|| hosted.replica.view()) {
                            let saved = follow_up(node, &hosted, &request, age, revision, created);
                            Box::pin(saved).await?;
                        }
                        continue;
                    }
                    Progress::Committed(outcome) => break outcome,
                    Progress::Ask(question) => question,
                    Progress::RefusedCredential => {
                        // Boxed to keep the future of each request small.
                        Box::pin(refuse_repetition(node, &hosted, caller, &request)).await?;
                        options.commits_refused_credential = true;
                        continue;
                    }
                }
            }
            () = hosted.replica.quorum_lost(), if hosted.is_open() => {
                counters.unavailable.fetch_add(1, Ordering::Relaxed);
                counters.outcome_unknown.fetch_add(1, Ordering::Relaxed);
                return Err(outcome_unknown("this node lost its quorum during the request"));
            }
        };
        // The request keeps the answer, and so asks only once.
        match question {
            Question::Link(question) => (node.hooks.ask_link)(node, &hosted, question).await,
            // A slow device would hold up the call's neighbours, and sign twice if the call is given up.
            // Only agents that join signatures send such a call again, so other operations stay joined.
            Question::Store(_) if arrival != Arrival::Alone && request.action() == Action::Sign => {
                return Err(invalid("a key of a key store signs only in a single call"));
            }
            Question::Store(question) => {
                let holder = hosted.accounts.holder_of(caller);
                // Boxed to keep the future of each request small.
                Box::pin(ask_store(node, &hosted, holder, *question)).await;
            }
        }
    };
    if outcome.reply.as_ref().is_err_and(|it| it.cause() == Some(RefusalCause::KeyStoreFailing)) {
        hosted.key_stores.note_failure();
    }
    let domain = hosted.domain_name();
    let is_change = outcome.is_change;
    let (mut response, revision) = outcome.into_response(&domain)?;
    let mut age = age;
    // Boxed to keep the future of each request small.
    if request.needs_follow_up() || response.awaits_journal(|| hosted.replica.view()) {
        let began = Instant::now();
        response = Box::pin(follow_up(node, &hosted, &request, age, revision, response)).await?;
        age += began.elapsed();
    }
    if let Response::ScheduleKeyDeletion(scheduled) = &mut response
        && let Some(key) = &mut scheduled.key
    {
        Box::pin(add_erasure_date(node, &hosted, key)).await;
    }
    let is_unsaved = is_change
        && !Box::pin(wait_until_saved(node, &hosted, request.action(), age, revision)).await;
    Ok(ExecutedRequest { response, domain, revision, is_unsaved })
}

/// Commits a request together with its audit entry. With `voters`, a successful request also
/// changes Raft's voters to these Raft ids. `age` is the time since the caller's first attempt.
pub(crate) async fn commit_request(
    hosted: &HostedDomain,
    counters: &RequestCounters,
    caller: &Caller,
    age: Duration,
    request: &Request,
    voters: Option<&[u64]>,
) -> Result<CommittedRequest, RequestError> {
    // The listener has kept refused credentials away.
    let options =
        CommitOptions { voters, commits_refused_credential: true, arrival: Arrival::Alone };
    match advance_request(hosted, counters, caller, age, request, options).await? {
        Progress::Committed(outcome) => Ok(outcome),
        Progress::Ask(_) | Progress::RefusedCredential => {
            Err(internal("only a client's request can end without a commit"))
        }
    }
}

/// Decides and commits a request, and counts the outcome.
async fn advance_request(
    hosted: &HostedDomain,
    counters: &RequestCounters,
    caller: &Caller,
    age: Duration,
    request: &Request,
    options: CommitOptions<'_>,
) -> Result<Progress, RequestError> {
    let outcome = decide_and_commit(hosted, counters, caller, age, request, options).await;
    let count = |counter: &AtomicU64| counter.fetch_add(1, Ordering::Relaxed);
    match &outcome {
        Ok(Progress::Committed(done)) if done.reply.is_ok() => count(&counters.committed),
        Ok(Progress::Committed(_)) => count(&counters.refused),
        Ok(Progress::Ask(_) | Progress::RefusedCredential) => return outcome,
        Err(_) => count(&counters.unavailable),
    };
    if outcome.as_ref().is_err_and(|error| error.kind == ErrorKind::OutcomeUnknown) {
        count(&counters.outcome_unknown);
    }
    outcome
}

/// What a decision leaves for the time after its commit.
struct Decided {
    reply: Result<Response, Refusal>,
    scope: ReplyScope,
    is_change: bool,
}

async fn decide_and_commit(
    hosted: &HostedDomain,
    counters: &RequestCounters,
    caller: &Caller,
    age: Duration,
    request: &Request,
    CommitOptions { voters, commits_refused_credential, arrival }: CommitOptions<'_>,
) -> Result<Progress, RequestError> {
    let deadline = Instant::now() + voters.map_or(COMMIT_TIMEOUT, |_| VOTER_CHANGE_TIMEOUT);
    let readiness = hosted.replica.readiness();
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
    let mut holder = hosted.accounts.holder_of(caller);
    // A subject that logs in has no session yet, and so no account but the chosen one.
    if let Some(chosen) = request.chosen_account() {
        holder.group = hosted.accounts.group_of_number(chosen.number()).or(holder.group);
    }
    let sender = Sender { holder, is_costly: request.is_costly(), arrival };
    let mut proposed = 0_u64;
    let mut question = None;
    let mut is_credential_refused = false;
    // `commit_decision` calls the closure again after each conflict and each slow computation.
    let committed = commit_decision(hosted, Some(sender), deadline, |now_ms| {
        let Plan { body, reply, alerted_accounts, .. } =
            match decide_request(hosted, caller, age, request, now_ms)? {
                Decision::Plan(plan) if plan.refuses_credential && !commits_refused_credential => {
                    is_credential_refused = true;
                    return Err(unavailable("the request waits for the newest records"));
                }
                Decision::Plan(plan) => plan,
                // The error frees the principal's place in the queue for the time of the call.
                Decision::AskLink(asked) => {
                    question = Some(Question::Link(asked));
                    return Err(unavailable("the request waits for a linked domain"));
                }
                Decision::AskStore(asked) => {
                    question = Some(Question::Store(asked));
                    return Err(unavailable("the request waits for a key store"));
                }
                // Slow work with a stored key, such as an RSA signature, runs on another thread. The
                // work leaves its result in `request`, where the next decision finds the result.
                Decision::Compute(computation) => return Ok(NextStep::Compute(computation)),
                Decision::Continue => return Ok(NextStep::Continue),
            };
        if reply.is_err() || fate_of(request.action()) == Fate::Rationed {
            take_ration(hosted, counters, caller)?;
        }
        proposed += 1;
        // Before the commit, because a change also commits if its caller hangs up.
        counters.note_alerts(alerted_accounts, now_ms);
        let voters = voters.filter(|_| reply.is_ok());
        // Boxed to keep the future of each request small.
        let value = Box::new(Decided {
            reply,
            scope: ReplyScope::of(&body),
            is_change: !body.writes.is_empty() || body.idempotency_key.is_some(),
        });
        Ok(match voters {
            Some(voters) => NextStep::ChangeVoters(voters.to_vec(), body, value),
            None => NextStep::Commit(body, value),
        })
    })
    .await;
    counters.conflicts.fetch_add(proposed.saturating_sub(1), Ordering::Relaxed);
    if let Some(question) = question {
        return Ok(Progress::Ask(question));
    }
    if is_credential_refused {
        return Ok(Progress::RefusedCredential);
    }
    let Committed { revision, value, first_response } = committed?;
    let (reply, scope, is_change) = match first_response {
        None => (value.reply, value.scope, value.is_change),
        // This call is a retry. An earlier attempt with the same request id was committed, so the
        // store has skipped our transaction, and returns the stored reply of that attempt.
        Some(stored) => {
            let repeated = value.reply.as_ref().err();
            let reply = replay_first_response(hosted, caller, request, &stored, repeated)?;
            (reply, ReplyScope::AllAttempts, true)
        }
    };
    Ok(Progress::Committed(CommittedRequest { reply, revision, scope, is_change }))
}
