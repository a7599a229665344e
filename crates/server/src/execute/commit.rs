//! The single path into the Raft log. A node decides from the applied records, and decides again if
//! a record changes before the commit.
//!
//! Client requests, system events and the first txn of a domain take this path. A change of the
//! voters is a Raft membership entry, so `admin::dealing` proposes the change directly, with the
//! same kind of guards.

use std::time::{Duration, Instant};

use conclave_kms::Computation;
use conclave_planted_bugs::Bug;
use conclave_replica::{ProposeError, TxnOutcome};
use conclave_store::{Revision, TxnBody};

use crate::error::{RequestError, outcome_unknown, unavailable};
use crate::execute::compute_pool::compute_in_pool;
use crate::hosted::HostedDomain;

/// How long a decision may wait for the quorum. A client tries again elsewhere with the same
/// request id.
pub(crate) const COMMIT_TIMEOUT: Duration = Duration::from_secs(8);
/// The limit on decisions for a single commit. More conflicts mean heavy contention on a record.
const ATTEMPTS_MAX: u32 = 64;
/// How often a freshly started node checks for the cluster time.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The result of a decision.
#[expect(clippy::large_enum_variant, reason = "the value is matched immediately and never stored")]
pub(crate) enum NextStep<T> {
    /// The txn to commit, and the value for the caller.
    Commit(TxnBody, T),
    /// A long computation for this principal. Decide again after the computation.
    Compute(String, Computation),
}

/// A committed decision.
pub(crate) struct Committed<T> {
    pub(crate) revision: Revision,
    pub(crate) value: T,
    /// The encrypted response of an earlier attempt, if the earlier attempt took effect instead.
    pub(crate) first_response: Option<Vec<u8>>,
}

/// Calls `decide` with the cluster time (Unix milliseconds) and commits the txn. Repeats after a
/// conflict.
///
/// # Errors
/// The errors of `decide`. Also if no quorum responds before `deadline`, or other txns keep
/// changing the same records.
pub(crate) async fn commit_decision<T>(
    hosted: &HostedDomain,
    deadline: Instant,
    mut decide: impl FnMut(u64) -> Result<NextStep<T>, RequestError>,
) -> Result<Committed<T>, RequestError> {
    for _ in 0..ATTEMPTS_MAX {
        let (body, value) = match decide(wait_for_cluster_time(hosted, deadline).await?)? {
            NextStep::Commit(body, value) => (body, value),
            NextStep::Compute(principal, computation) => {
                compute_in_pool(&principal, computation).await?;
                continue;
            }
        };
        match hosted.replica.propose(body, deadline).await {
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
