//! Scheduled actions on keys: rotation, expiry of imported material, and destruction.
//!
//! The loop runs on every node, but only an open (unsealed) leader acts. An action is due once the
//! clocks of a majority of the voters have passed its date, and only the leader knows every voter's
//! clock. Each key with a due date has a record, and the records sort by time, so an idle poll is
//! cheap. An action is committed like a request, and has no effect if its records have changed
//! since the decision. So no action runs twice, even across a change of leader.
//!
//! The loop also releases the keys that wait for the key journal, once the mode is lowered. It never
//! touches the backup repository, so a repository that hangs cannot hold these keys.

use std::time::Duration;

use conclave_api::error::RequestError;
use conclave_input::time::DAY_MS;
use conclave_kms::{Caller, Request};
use conclave_proto::seal::Approval;
use conclave_store::{Kind, ReadError, RecordId, View};
use prost::Message;
use tracing::{debug, info};

use crate::execute::decide::{look_up, scheduled_request};
use crate::execute::request::commit_request;
use crate::execute::restriction::check_restriction;
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::domain_host::DomainHost;
use crate::tasks::{Job, JobFailure};

/// Precise enough, because due dates are set days ahead.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The deletions of a suspended account stay due for weeks. Each poll reads them again, in short
/// turns that leave the thread to requests.
const SKIPS_PER_TURN: usize = 32;
const TURN_PAUSE: Duration = Duration::from_millis(20);

/// How long a recovered domain deletes no key and no stored key: the shortest waiting period of a
/// deletion. The recovery may have lost a cancellation, and the old date may have passed.
const RECOVERY_GRACE_MS: u64 = 7 * DAY_MS;

pub(super) struct Scheduler(pub(super) DomainHost);

impl Job for Scheduler {
    const NAME: &'static str = "scheduler";
    const RETRY_AFTER: Duration = POLL_INTERVAL;

    async fn run_round(&mut self) -> Result<Duration, JobFailure> {
        let DomainHost { node, hosted } = &self.0;
        let done = run_due_actions(node, hosted).await;
        release_keys(node, hosted).await.map_err(|error| JobFailure {
            detail: "keys still wait for the journal, although its mode is no longer require"
                .into(),
            reason: format!("cannot release the unsaved keys: {}", error.message),
        })?;
        done.map(|()| POLL_INTERVAL)
    }
}

/// Runs the actions in order, until no action is due or this node is no longer an open leader.
async fn run_due_actions(node: &Node, hosted: &HostedDomain) -> Result<(), JobFailure> {
    let mut after = None;
    let mut result = Ok(());
    let mut skipped = 0;
    // A rotation during a recovery would take the number of a version that the journal restores.
    while hosted.is_open()
        && !hosted.awaits_recovery_txn()
        && let Some(passed_ms) = hosted.replica.majority_time_ms()
        && let Some(due) = first_due(hosted, after, passed_ms)
    {
        // A failed action waits for the next poll, and does not block later actions.
        after = Some(due);
        match run_action(node, hosted, due, passed_ms).await {
            Ok(Some(action)) => info!(action, "scheduled action done"),
            Ok(None) => {
                debug!(%due, "scheduled action skipped: a concurrent change, a suspension, a recovery or full disks came first");
                skipped += 1;
                if skipped % SKIPS_PER_TURN == 0 {
                    tokio::time::sleep(TURN_PAUSE).await;
                }
            }
            Err(error) => {
                result = Err(JobFailure {
                    detail: "a rotation, an expiry or a deletion of a key is overdue".into(),
                    reason: format!("the scheduled action {due} has failed: {}", error.message),
                });
            }
        }
    }
    result
}

async fn release_keys(node: &Node, hosted: &HostedDomain) -> Result<(), RequestError> {
    let counters = &node.request_counters;
    while hosted.is_open()
        && hosted.replica.majority_time_ms().is_some()
        && let Some(request) = look_up(hosted, |ctx| Request::release_keys(ctx.view))?
    {
        let caller = Caller::node(&hosted.name);
        let done =
            commit_request(hosted, counters, &caller, Duration::ZERO, &request, None).await?;
        // The operators have raised the mode again.
        if done.reply.is_err() {
            break;
        }
    }
    Ok(())
}

fn first_due(hosted: &HostedDomain, after: Option<RecordId>, passed_ms: u64) -> Option<RecordId> {
    let first =
        hosted.replica.view().list(Kind::ScheduledAction, after.as_ref(), 1).into_iter().next()?;
    first.due_at().filter(|at| at.0 <= passed_ms).map(|_| first)
}

/// Returns the name of the action, if the action took effect.
async fn run_action(
    node: &Node,
    hosted: &HostedDomain,
    due: RecordId,
    passed_ms: u64,
) -> Result<Option<&'static str>, RequestError> {
    let caller = Caller::node(&hosted.name);
    let Some(request) = scheduled_request(hosted, &caller, due, passed_ms)? else {
        return Ok(None);
    };
    if check_restriction(hosted, request.action()).is_err() {
        return Ok(None);
    }
    if request.ends_waiting_period() && is_recently_recovered(hosted, passed_ms)? {
        return Ok(None);
    }
    let counters = &node.request_counters;
    let done = commit_request(hosted, counters, &caller, Duration::ZERO, &request, None).await?;
    Ok(done.reply.is_ok().then(|| request.action().name()))
}

fn is_recently_recovered(hosted: &HostedDomain, passed_ms: u64) -> Result<bool, ReadError> {
    let roster = hosted.roster()?;
    let approval =
        roster.recovery().first().and_then(|signed| Approval::decode(&*signed.approval).ok());
    Ok(hosted.is_recovery_pending()
        || approval.is_some_and(|it| passed_ms < it.signed_ms.saturating_add(RECOVERY_GRACE_MS)))
}
