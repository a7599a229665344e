//! Asks voters whether they have the complete, verified audit history.
//!
//! A member loses no entry except by damage or by an archiving. So an answer stays true for the
//! entries up to the survey, and the caller needs no lock.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_proto::peer::{CheckHistoryRequest, CheckHistoryResponse};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{sleep, timeout_at};
use tonic::Status;

use super::scrub::{check_files, stop_if_damaged};
use crate::core::Core;
use crate::tasks::run_blocking;
use crate::types::RaftId;

/// The pause before a member is asked again. Each answer costs the member a look at every file.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A member's copy of the audit history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryCopy {
    /// The member has every kept entry, and has written or verified each entry since its start.
    Complete,
    /// The member lacks this number of entries.
    Partial(u64),
    /// The member has yet to verify this number of entries.
    Unverified(u64),
    /// The member has not answered.
    Unknown,
}

/// The names of the asked voters, each with its last answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistorySurvey(pub Vec<(String, HistoryCopy)>);

impl HistorySurvey {
    /// Whether a majority of the asked voters has the complete, verified history.
    pub fn has_majority(&self) -> bool {
        self.0.iter().filter(|(_, copy)| *copy == HistoryCopy::Complete).count() * 2 > self.0.len()
    }
}

impl fmt::Display for HistorySurvey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, (name, copy)) in self.0.iter().enumerate() {
            write!(f, "{}{name} ", if number == 0 { "" } else { ", " })?;
            match copy {
                HistoryCopy::Complete => write!(f, "is complete"),
                HistoryCopy::Partial(entries) => write!(f, "lacks {entries} entries"),
                HistoryCopy::Unverified(entries) => {
                    write!(f, "has yet to verify {entries} entries")
                }
                HistoryCopy::Unknown => write!(f, "does not answer"),
            }?;
        }
        Ok(())
    }
}

/// Asks `voters` again and again, until a majority is complete or until `deadline`.
pub(crate) async fn survey_history(
    core: &Arc<Core>,
    voters: &[RaftId],
    deadline: Instant,
) -> HistorySurvey {
    let size = core.applied.read(|content| content.state.head().size);
    let name = |id| core.node(id).map_or_else(|| format!("Raft id {id}"), |node| node.name);
    let unknown = voters.iter().map(|id| (name(*id), HistoryCopy::Unknown));
    let mut survey = HistorySurvey(unknown.collect());
    let ask = |at: usize, pause| async move {
        sleep(pause).await;
        (at, ask_member(core, voters[at]).await)
    };
    let mut calls: FuturesUnordered<_> =
        (0..voters.len()).map(|at| ask(at, Duration::ZERO)).collect();
    while !survey.has_majority()
        && let Ok(Some((at, answer))) = timeout_at(deadline.into(), calls.next()).await
    {
        let copy = answer.map_or(HistoryCopy::Unknown, |answer| judge(&answer, size));
        survey.0[at].1 = copy;
        if copy != HistoryCopy::Complete {
            calls.push(ask(at, RETRY_INTERVAL));
        }
    }
    survey
}

/// This node's answer to a survey. Lets the scrub run at full speed.
pub(crate) async fn check_own_history(core: &Arc<Core>) -> Result<CheckHistoryResponse, Status> {
    core.is_history_wanted.store(true, Ordering::Relaxed);
    let checked = core.clone();
    let size = run_blocking(move || {
        let size = checked.applied.audit_log().written_size();
        check_files(&checked).map(|()| size)
    });
    match size.await {
        Some(Ok(size)) if !core.is_stopped() => {
            let history = core.applied.history();
            let (missing_entries, unverified_entries) =
                (history.missing_entries(), history.unverified_entries);
            Ok(CheckHistoryResponse { size, missing_entries, unverified_entries })
        }
        Some(Err(error)) => {
            stop_if_damaged(core, &error);
            Err(Status::internal("this node cannot read its audit log"))
        }
        _ => Err(Status::unavailable("this node is stopping")),
    }
}

async fn ask_member(core: &Arc<Core>, id: RaftId) -> Option<CheckHistoryResponse> {
    if id == core.own_id() {
        return check_own_history(core).await.ok();
    }
    let mut client = core.peers.client(id, &core.node(id)?).ok()?;
    Some(client.check_history(CheckHistoryRequest {}).await.ok()?.into_inner())
}

/// A member that lags lacks the newest of the `size` entries.
fn judge(answer: &CheckHistoryResponse, size: u64) -> HistoryCopy {
    let missing = answer.missing_entries.saturating_add(size.saturating_sub(answer.size));
    match (missing, answer.unverified_entries) {
        (0, 0) => HistoryCopy::Complete,
        (0, unverified) => HistoryCopy::Unverified(unverified),
        (missing, _) => HistoryCopy::Partial(missing),
    }
}
