//! A search of the audit log, as a stream of entries.

use conclave_audit::index::{MORE_RESOURCES_MAX, ResourceName};
use conclave_client::{Client, ItemStream};
use conclave_proto::v1::{ListAuditRequest, ListAuditResponse};

use crate::{app::progress::Progress, error::CliError, time::utc};

/// The matching entries, each once and in the order of the request.
pub(crate) struct Search {
    stream: ItemStream<ListAuditResponse>,
    /// If not empty, the node ignores the resources, and the search selects the entries itself.
    resources: Vec<ResourceName>,
    limit: u64,
    found: u64,
    /// The entries that the node has yet to search. An older node does not tell.
    remaining: Option<u64>,
    progress: Progress,
}

impl Search {
    /// Starts the search. With `more_resources`, all resources must be whole ARNs.
    pub(crate) async fn start(
        client: &Client,
        request: ListAuditRequest,
    ) -> Result<Self, CliError> {
        let mut request = ListAuditRequest { progress: true, ..request };
        let limit = if request.limit == 0 { u64::MAX } else { request.limit };
        let new = |stream, resources| Self {
            stream,
            resources,
            limit,
            found: 0,
            remaining: None,
            progress: Progress::start(),
        };
        if request.more_resources.len() <= MORE_RESOURCES_MAX {
            let mut stream = client.list_audit(request.clone()).await?.value;
            // A node that knows `more_resources` begins with a progress report.
            if request.more_resources.is_empty()
                || stream.next().await?.is_some_and(|first| first.progress.is_some())
            {
                return Ok(new(stream, Vec::new()));
            }
        }
        let mut names = std::mem::take(&mut request.more_resources);
        names.push(std::mem::take(&mut request.resource));
        let names = names.into_iter().filter(|name| !name.is_empty());
        let stream = client.list_audit(ListAuditRequest { limit: 0, ..request }).await?.value;
        Ok(new(stream, names.map(ResourceName::Exact).collect()))
    }

    /// For a caller that prints to the terminal during the search.
    pub(super) fn hide_progress(&mut self) {
        self.progress = Progress::hidden();
    }

    /// The next entry, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<ListAuditResponse>, CliError> {
        while self.found < self.limit
            && let Some(item) = self.stream.next().await?
        {
            self.remaining = item.progress.map(|report| report.remaining).or(self.remaining);
            self.progress.update(|| match self.remaining {
                Some(remaining) => format!("{} entries found, {remaining} to search", self.found),
                None => format!("{} entries found", self.found),
            });
            if item.progress.is_none() && self.selects(&item) {
                self.found += 1;
                return Ok(Some(item));
            }
        }
        Ok(None)
    }

    fn selects(&self, item: &ListAuditResponse) -> bool {
        let is_named = |entry| self.resources.iter().any(|name| name.is_in(entry));
        self.resources.is_empty() || item.entry.as_ref().is_some_and(is_named)
    }
}

/// A warning if the log begins with a migration after `since_ms`, and so lacks earlier requests.
pub(crate) async fn warn_of_migration(
    client: &Client,
    since_ms: u64,
) -> Result<Option<String>, CliError> {
    // `MigrateDomain` follows `Init`.
    let request = ListAuditRequest { first: 1, limit: 1, ..Default::default() };
    let second = Search::start(client, request).await?.next().await?;
    let is_migration = |item: &ListAuditResponse| {
        item.time_ms > since_ms
            && item.entry.as_ref().is_some_and(|it| it.action == "MigrateDomain")
    };
    Ok(second.filter(is_migration).map(|item| {
        format!(
            "the log begins with the migration at {}; earlier requests are only in the export of the old log",
            utc(item.time_ms)
        )
    }))
}
