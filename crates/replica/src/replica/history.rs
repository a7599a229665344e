//! The methods of [`Replica`] that tell who has the complete audit history.

use std::time::Instant;

use conclave_store::AuditStart;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::Replica;
use crate::audit_log::HistoryStatus;
use crate::history::{HistorySurvey, survey_history};
use crate::types::RaftId;

impl Replica {
    /// The older audit entries that this node has yet to fetch or to verify.
    pub fn history(&self) -> HistoryStatus {
        self.core.applied.history()
    }

    /// Why the last attempt to fetch missing audit entries has failed.
    pub fn history_fetch_failure(&self) -> Option<String> {
        self.core.fetch_failure.lock().clone()
    }

    /// The start of the newest part of the audit history without a gap. `None` on a complete node.
    pub fn audit_start_after_gaps(&self) -> Option<AuditStart> {
        let until = self.core.applied.audit_log().gaps().last()?.until.clone();
        Some(AuditStart { segment: until.segment, head: until.head })
    }

    /// Asks `voters` for the state of their audit history, until a majority of them has the
    /// complete, verified history, or until `deadline`.
    pub fn survey_history<'a>(
        &'a self,
        voters: &'a [RaftId],
        deadline: Instant,
    ) -> BoxFuture<'a, HistorySurvey> {
        survey_history(&self.core, voters, deadline).boxed()
    }
}
