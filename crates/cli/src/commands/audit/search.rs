//! A search of the audit log that shows its progress on the terminal.

use conclave_inspect::audit::AuditSource;
use conclave_proto::v1::{ListAuditRequest, ListAuditResponse};

use crate::{app::progress::Progress, error::CliError};

pub(crate) struct Search {
    entries: conclave_inspect::audit::Search,
    progress: Progress,
}

impl Search {
    pub(crate) async fn start(
        source: &AuditSource,
        request: ListAuditRequest,
    ) -> Result<Self, CliError> {
        let entries = conclave_inspect::audit::Search::start(source, request).await?;
        Ok(Self { entries, progress: Progress::start() })
    }

    /// For a caller that prints to the terminal during the search.
    pub(super) fn hide_progress(&mut self) {
        self.progress = Progress::hidden();
    }

    /// The next entry, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<ListAuditResponse>, CliError> {
        Ok(self.entries.next_reporting(|state| self.progress.update(|| state.to_string())).await?)
    }
}
