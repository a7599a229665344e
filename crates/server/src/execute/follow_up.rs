//! Holds back the response to a committed change until the change has crossed a link, or until the
//! key journal has saved it.

use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, revision_text};
use conclave_audit::action::Class;
use conclave_kms::journal::{JournalMode, read_settings};
use conclave_kms::links::FollowUp;
use conclave_kms::{Action, Request, Response};
use conclave_proto::Feature;
use conclave_store::{Revision, View, public};

use crate::execute::commit::wait_applied;
use crate::execute::decide::look_up;
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::unsaved_changes::SaveProgress;

/// Counts from the client's first attempt, so a retry does not wait again.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Even a late retry waits for the node to apply the change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval grows to a tenth of the time so far, so many waiting requests cost little.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);

/// Completes `response`. The response is valid already, so a node that cannot wait any longer
/// leaves the response as it is.
///
/// # Errors
/// If the other domain has refused the change after all.
pub(super) async fn follow_up(
    node: &Node,
    hosted: &HostedDomain,
    request: &Request,
    age: Duration,
    revision: Revision,
    mut response: Response,
) -> Result<Response, RequestError> {
    let (began, wait) = (Instant::now(), WAIT_MAX.saturating_sub(age));
    if wait_applied(hosted, revision.log_index.0, began + wait.max(APPLY_TIMEOUT)).await.is_err() {
        return Ok(response);
    }
    loop {
        let progress = look_up(hosted, |ctx| match response.follow_journal(ctx)? {
            FollowUp::Done => request.follow_up(ctx, &mut response),
            progress => Ok(progress),
        });
        match progress {
            Ok(FollowUp::Refused(refusal)) => {
                let revision = Some(revision_text(&hosted.domain_name(), revision));
                return Err(RequestError { revision, ..refusal.into() });
            }
            // A drain waits for this request.
            Ok(FollowUp::Waiting)
                if began.elapsed() < wait && node.gate.closed_reason().is_none() =>
            {
                tokio::time::sleep(POLL_INTERVAL_MIN.max(began.elapsed() / 10)).await;
            }
            _ => return Ok(response),
        }
    }
}

/// Under the mode `require`, waits until continuous backup has the change at `revision`, which is in
/// effect already. Returns false if the response must say that the change is unsaved.
pub(super) async fn wait_until_saved(
    node: &Node,
    hosted: &HostedDomain,
    action: Action,
    age: Duration,
    revision: Revision,
) -> bool {
    let is_use =
        matches!(Class::of(action.name()), Class::Reads | Class::UsesKey | Class::Decrypts);
    // A start of the journal needs a whole backup, whose progress the status shows.
    if is_use
        || action == Action::SetBackupJournal
        || hosted.replica.view().digest(&public::JOURNAL_SETTINGS.id).is_none()
    {
        return true;
    }
    wait_for_index(node, hosted, revision.log_index.0, WAIT_MAX.saturating_sub(age)).await
}

/// Like [`wait_until_saved`], for all changes of an operator's procedure that has just ended.
pub(crate) async fn wait_until_all_saved(node: &Node, hosted: &HostedDomain) -> bool {
    if !requires_saving(hosted) {
        return true;
    }
    let began = Instant::now();
    match hosted.replica.read_index(began + WAIT_MAX).await {
        Ok(index) => {
            wait_for_index(node, hosted, index, WAIT_MAX.saturating_sub(began.elapsed())).await
        }
        Err(_) => false,
    }
}

/// An unreadable mode counts as `require`.
fn requires_saving(hosted: &HostedDomain) -> bool {
    let view = hosted.replica.view();
    Feature::ContinuousBackup.is_in(view.feature_level())
        && !read_settings(&view).is_ok_and(|it| it.mode != JournalMode::Require)
}

async fn wait_for_index(
    node: &Node,
    hosted: &HostedDomain,
    log_index: u64,
    wait: Duration,
) -> bool {
    let began = Instant::now();
    let applied = wait_applied(hosted, log_index, began + wait.max(APPLY_TIMEOUT)).await;
    if !requires_saving(hosted) {
        return true;
    }
    if applied.is_err() {
        return false;
    }
    loop {
        let progress = match SaveProgress::read(&hosted.replica.view()) {
            Ok(Some(progress)) if !progress.has_saved(log_index) => progress,
            read => return read.is_ok(),
        };
        // During an outage of the store, a series of revocations must not take seconds for each one.
        let since_ms = progress.oldest_buffered_ms.unwrap_or(u64::MAX);
        let is_stuck =
            Duration::from_millis(hosted.best_time_ms().saturating_sub(since_ms)) > WAIT_MAX;
        if is_stuck || began.elapsed() >= wait || node.gate.closed_reason().is_some() {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL_MIN.max(began.elapsed() / 10)).await;
    }
}
