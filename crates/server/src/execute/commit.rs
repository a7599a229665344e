//! The way into the log. A node makes each decision from the applied records. If a record changes before the decision is in the
//! log, the node decides again.
//!
//! Clients' requests, a node's own events and the first txn of a domain come this way. A change of the voters is an entry
//! of Raft itself, so only `ceremony::dealing` makes one, under the same rule.

use std::time::{Duration, Instant};

use conclave_kms::Computation;
use conclave_planted_bugs::Bug;
use conclave_replica::{Decided as Proposed, ProposeError};
use conclave_store::{Revision, TxnBody};

use crate::error::{RequestError, outcome_unknown, unavailable};
use crate::execute::compute_pool::compute_in_pool;
use crate::hosted::HostedDomain;

/// How long a decision may wait for the quorum. A client tries again elsewhere with the same request id.
pub(crate) const COMMIT_TIMEOUT: Duration = Duration::from_secs(8);
/// Decisions taken again because another txn came first. Beyond this, too many others write the same record.
const ATTEMPTS_MAX: u32 = 64;
/// Between looks at the clock of a node that has only just started.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The result of a decision.
#[expect(clippy::large_enum_variant, reason = "it is taken apart at once")]
pub(crate) enum NextStep<T> {
    /// The txn to commit, and the value for the caller.
    Commit(TxnBody, T),
    /// A long computation for this principal. Decide again after the computation.
    Compute(String, Computation),
}

/// A decision that took effect.
pub(crate) struct Committed<T> {
    pub(crate) revision: Revision,
    pub(crate) value: T,
    /// The encrypted answer to an earlier attempt, if that attempt took effect instead.
    pub(crate) first_response: Option<Vec<u8>>,
}

/// Commits what `decide` makes from the records and the cluster time, a Unix time in milliseconds.
///
/// # Errors
/// The errors of `decide`. Also if there is no quorum until `deadline`, or other txns keep changing the same records.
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
            Ok(Proposed::Committed(revision)) => {
                return Ok(Committed { revision, value, first_response: None });
            }
            Ok(Proposed::Known { revision, answer }) => {
                // The answer is encrypted under a domain key that this node may not know yet.
                wait_applied(hosted, revision.log_index.0, deadline).await?;
                return Ok(Committed { revision, value, first_response: Some(answer) });
            }
            Ok(Proposed::Conflict { log_index, .. }) => {
                wait_applied(hosted, log_index.0, deadline).await?;
            }
            Err(ProposeError::OutcomeUnknown) => {
                return Err(outcome_unknown("the quorum did not answer in time"));
            }
            Err(error) => return Err(unavailable(error.to_string())),
        }
    }
    Err(unavailable(
        "other requests kept changing what this one reads; retry with the same request id",
    ))
}

/// Waits until this node has applied every change that was acknowledged before the call. An answer without guards needs this
/// barrier, because a node that is cut off keeps old records.
pub(crate) async fn read_barrier(
    hosted: &HostedDomain,
    deadline: Instant,
) -> Result<(), RequestError> {
    if Bug::StaleRead.is_active() {
        return Ok(());
    }
    let index = hosted.replica.read_index(deadline).await;
    let index =
        index.map_err(|error| unavailable(format!("no fresh reading of the domain: {error}")))?;
    wait_applied(hosted, index, deadline).await
}

/// Waits until a log entry is applied here.
pub(crate) async fn wait_applied(
    hosted: &HostedDomain,
    index: u64,
    deadline: Instant,
) -> Result<(), RequestError> {
    let applied = hosted.replica.wait_applied(index, deadline).await;
    applied.map_err(|_| unavailable("this node lags behind the quorum; retry on another"))
}

/// A node that has only just started does not know the cluster time before it has applied an entry.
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
