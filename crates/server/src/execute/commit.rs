//! The single path into the Raft log, with optimistic concurrency control.
//!
//! Any node, also a follower, runs these steps:
//!
//! 1. Decide from the locally applied records. The result is a *txn*: writes, an audit entry, and
//!    *guards* that say which versions of the records the decision has read.
//! 2. Propose the txn. When replicas apply the txn, a failed guard makes the txn a *conflict*
//!    without effect.
//! 3. After a conflict, wait until the conflicting log entry is applied here, and decide again.
//!
//! For example, a lagging node decides an Encrypt with a key that another node has just disabled.
//! The guard on the key fails, and the second decision refuses the request.
//!
//! Client requests, system events, changes of the voters and the first txn of a domain take this
//! path. Decisions use the *cluster time*, which the replicas derive from the voters' clocks.

use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, invalid, outcome_unknown, unavailable};
use conclave_crypto::SystemEntropy;
use conclave_kms::Computation;
use conclave_planted_bugs::Bug;
use conclave_replica::{Arrival, MembershipError, ProposeError, QuotaGuard, TxnOutcome};
use conclave_seal::keyring::unknown_fields::keep_unknown_fields;
use conclave_store::{LogIndex, Revision, TxnBody, member_change};

use crate::account_table::QuotaHolder;
use crate::execute::compute_pool::{computations_len, compute_in_pool};
use crate::execute::principal_queues::{PrincipalQueues, Turn};
use crate::hosted::HostedDomain;

/// How long a decision may wait for the quorum. A client tries again elsewhere with the same
/// request id.
pub(crate) const COMMIT_TIMEOUT: Duration = Duration::from_secs(8);
/// The limit on decisions for a single commit. More conflicts mean heavy contention on a record.
const ATTEMPTS_MAX: u32 = 64;
/// How often a freshly started node checks for the cluster time.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The txns under way. A principal gets a sixteenth of the places in the proposer's queue.
static COMMITS: PrincipalQueues = PrincipalQueues::new("requests", 1_024, 3_072);
/// The decisions that take up to milliseconds on the threads that serve all requests. A principal
/// gets half of the processors. `COMMITS` limits the length of these queues.
static COSTLY_DECISIONS: LazyLock<PrincipalQueues> = LazyLock::new(|| {
    let processors = available_parallelism().map_or(1, usize::from);
    PrincipalQueues::new("costly requests", processors.div_ceil(2), 1_024)
});
/// The decisions that take several turns, and keep their progress in memory meanwhile.
static LONG_DECISIONS: PrincipalQueues = PrincipalQueues::new("searches of keys", 2, 32);

/// The name and the length of each queue on the way into the Raft log.
pub(crate) fn queue_lengths(hosted: &HostedDomain) -> [(&'static str, usize); 5] {
    [
        ("requests", COMMITS.total_len()),
        ("costly_requests", COSTLY_DECISIONS.total_len()),
        ("key_searches", LONG_DECISIONS.total_len()),
        ("computations", computations_len()),
        ("proposals", hosted.replica.proposal_queue_len()),
    ]
}

/// The principal behind a decision, for fair queueing.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) holder: QuotaHolder<'a>,
    /// Whether the decision can take many times longer than an Encrypt.
    pub(crate) is_costly: bool,
    pub(crate) arrival: Arrival,
}

impl Sender<'_> {
    /// Waits for the turn of a costly decision, and then lets all other ready tasks run. Without
    /// the yield, each request of a flood would find the turn free, and the whole flood would run
    /// before the requests of other principals.
    async fn take_costly_turn(self) -> Result<Turn, RequestError> {
        let turn = COSTLY_DECISIONS.take_turn(self.holder).await?;
        tokio::task::yield_now().await;
        Ok(turn)
    }
}

/// The result of a decision.
pub(crate) enum NextStep<T> {
    /// The txn to commit, and the value for the caller.
    Commit(TxnBody, T),
    /// Like `Commit`, in the Raft membership entry that makes these Raft ids the voters.
    ChangeVoters(Vec<u64>, TxnBody, T),
    /// A long computation for the sender. Decide again after the computation.
    Compute(Computation),
    /// The decision has used up a costly turn. Decide again in the sender's next turn.
    Continue,
}

/// A committed decision.
pub(crate) struct Committed<T> {
    pub(crate) revision: Revision,
    pub(crate) value: T,
    /// The encrypted response of an earlier attempt, if the earlier attempt took effect instead.
    pub(crate) first_response: Option<Vec<u8>>,
}

/// Calls `decide` with the cluster time (Unix milliseconds) and commits the txn. Repeats after a
/// conflict. `sender` is `None` for the node's own events.
///
/// # Errors
/// The errors of `decide`. Also if no quorum responds before `deadline`, or other txns keep
/// changing the same records.
pub(crate) async fn commit_decision<T>(
    hosted: &HostedDomain,
    sender: Option<Sender<'_>>,
    deadline: Instant,
    mut decide: impl FnMut(u64) -> Result<NextStep<T>, RequestError>,
) -> Result<Committed<T>, RequestError> {
    let place = match sender {
        Some(sender) => Some(COMMITS.take_turn(sender.holder).await?),
        None => None,
    };
    // The proposer keeps both, also if the caller gives up.
    let held: QuotaGuard = Arc::new((place, hosted.proposals.begin()));
    let arrival = sender.map_or(Arrival::Alone, |sender| sender.arrival);
    let mut long_turn = None;
    let mut attempts = 0;
    while attempts < ATTEMPTS_MAX {
        attempts += 1;
        let turn = match sender.filter(|sender| sender.is_costly) {
            Some(sender) => Some(sender.take_costly_turn().await?),
            None => None,
        };
        let mut step = decide(wait_for_cluster_time(hosted, deadline).await?)?;
        if let NextStep::Commit(body, _) | NextStep::ChangeVoters(_, body, _) = &mut step {
            keep_newer_fields(hosted, body)?;
        }
        drop(turn);
        let (body, value) = match step {
            NextStep::Commit(body, value) => (body, value),
            NextStep::ChangeVoters(voters, body, value) => {
                match change_voters(hosted, &voters, body, deadline).await? {
                    Some(revision) => {
                        return Ok(Committed { revision, value, first_response: None });
                    }
                    None => read_barrier(hosted, deadline).await?,
                }
                continue;
            }
            NextStep::Compute(computation) => {
                let holder = sender.map_or(QuotaHolder::alone(&hosted.name), |it| it.holder);
                compute_in_pool(holder, computation).await?;
                continue;
            }
            NextStep::Continue => {
                // The deadline limits the turns, which are no conflicts.
                attempts -= 1;
                if let Some(sender) = sender.filter(|_| long_turn.is_none()) {
                    // Boxed to keep the future of each request small.
                    long_turn = Some(Box::pin(LONG_DECISIONS.take_turn(sender.holder)).await?);
                }
                if Instant::now() >= deadline {
                    return Err(unavailable(
                        "this node has not examined all keys in time; retry, or list only the ids",
                    ));
                }
                continue;
            }
        };
        match hosted.replica.propose_holding(body, deadline, Some(held.clone()), arrival).await {
            Ok(TxnOutcome::Committed(revision)) => {
                return Ok(Committed { revision, value, first_response: None });
            }
            Ok(TxnOutcome::AlreadyApplied { revision, response }) => {
                // The response is encrypted under a domain key, and this node may not have applied
                // the key yet.
                wait_applied(hosted, revision.log_index.0, deadline).await?;
                return Ok(Committed { revision, value, first_response: Some(response) });
            }
            Ok(TxnOutcome::Conflict { log_index, .. }) => {
                wait_applied(hosted, log_index.0, deadline).await?;
            }
            Err(ProposeError::OutcomeUnknown) => {
                return Err(outcome_unknown("the quorum did not answer in time"));
            }
            Err(error) => return Err(unavailable(error.to_string())),
        }
    }
    Err(unavailable("too many conflicts with concurrent requests; retry with the same request id"))
}

/// Restores the fields of a newer version, which the decision has dropped from rewritten records.
fn keep_newer_fields(hosted: &HostedDomain, body: &mut TxnBody) -> Result<(), RequestError> {
    // Most txns only use a key.
    if body.writes.is_empty() {
        return Ok(());
    }
    let kept = hosted.with_keyring(|keyring| {
        keep_unknown_fields(body, &hosted.replica.view(), keyring, &mut SystemEntropy)
    });
    kept.map_err(|error| {
        tracing::error!(%error, "a record cannot be rewritten");
        unavailable("a record cannot be rewritten here; the node's log has the reason")
    })
}

/// Proposes a txn as a Raft membership entry. Returns `None` after a conflict.
async fn change_voters(
    hosted: &HostedDomain,
    voters: &[u64],
    TxnBody { guards, writes, audit, .. }: TxnBody,
    deadline: Instant,
) -> Result<Option<Revision>, RequestError> {
    let change = member_change(&writes, audit).map_err(|error| invalid(error.to_string()))?;
    match hosted.replica.change_members(voters, change, &guards, deadline).await {
        Ok(index) => Ok(Some(Revision { log_index: LogIndex(index), position: 0 })),
        Err(MembershipError::Conflict) => Ok(None),
        Err(error @ MembershipError::OutcomeUnknown(_)) => Err(outcome_unknown(error.to_string())),
        Err(error) => {
            // A command that retries shows only its last error.
            tracing::warn!(%error, ?voters, "the change of the voters is not confirmed");
            Err(unavailable(format!("the change of the members is not confirmed: {error}")))
        }
    }
}

/// Waits until this node has applied every change acknowledged before the call (Raft's ReadIndex).
/// A read without guards needs this barrier, because a partitioned node keeps stale records.
pub(crate) async fn read_barrier(
    hosted: &HostedDomain,
    deadline: Instant,
) -> Result<(), RequestError> {
    if Bug::StaleRead.is_active() {
        return Ok(());
    }
    let index = hosted.replica.read_index(deadline).await;
    let index = index.map_err(|error| {
        unavailable(format!("the leader did not confirm a consistent read: {error}"))
    })?;
    wait_applied(hosted, index, deadline).await
}

/// Waits until a log entry is applied here.
pub(crate) async fn wait_applied(
    hosted: &HostedDomain,
    index: u64,
    deadline: Instant,
) -> Result<(), RequestError> {
    let applied = hosted.replica.wait_applied(index, deadline).await;
    applied.map_err(|_| unavailable("this node lags behind the quorum; retry on another node"))
}

/// Returns the cluster time. A freshly started node must first apply a log entry.
async fn wait_for_cluster_time(
    hosted: &HostedDomain,
    deadline: Instant,
) -> Result<u64, RequestError> {
    loop {
        if let Some(now_ms) = hosted.replica.now_ms() {
            return Ok(now_ms);
        }
        if Instant::now() >= deadline {
            return Err(unavailable("cluster time is not known: is there a quorum of nodes up?"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
