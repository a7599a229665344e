//! A search of the audit log, as a stream of entries.

use std::collections::BTreeMap;

use conclave_audit::index::{MORE_RESOURCES_MAX, ResourceName};
use conclave_client::{Client, ItemStream};
use conclave_proto::audit::Entry;
use conclave_proto::v1::{ListAuditRequest, ListAuditResponse};

use crate::calls::retry_throttled;
use crate::error::InspectError;

/// The matching entries, each once and in the order of the request.
pub struct Search {
    stream: ItemStream<ListAuditResponse>,
    /// If not empty, the node ignores the resources, and the search selects the entries itself.
    resources: Vec<ResourceName>,
    limit: u64,
    found: u64,
    /// The entries that the node has yet to search. An older node does not tell.
    remaining: Option<u64>,
}

/// How far a search has come.
#[derive(Clone, Copy)]
pub struct SearchProgress {
    found: u64,
    remaining: Option<u64>,
}

impl std::fmt::Display for SearchProgress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} entries found", self.found)?;
        self.remaining.map_or(Ok(()), |remaining| write!(f, ", {remaining} to search"))
    }
}

impl Search {
    /// Starts the search. With `more_resources`, all resources must be whole ARNs.
    pub async fn start(client: &Client, request: ListAuditRequest) -> Result<Self, InspectError> {
        let mut request = ListAuditRequest { progress: true, ..request };
        let limit = if request.limit == 0 { u64::MAX } else { request.limit };
        let new = |stream, resources| Self { stream, resources, limit, found: 0, remaining: None };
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

    /// The next entry, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<ListAuditResponse>, InspectError> {
        self.next_reporting(|_| {}).await
    }

    /// Like [`Self::next`], and calls `on_progress` for each message of the node.
    pub async fn next_reporting(
        &mut self,
        mut on_progress: impl FnMut(SearchProgress),
    ) -> Result<Option<ListAuditResponse>, InspectError> {
        while self.found < self.limit
            && let Some(item) = self.stream.next().await?
        {
            self.remaining = item.progress.map(|report| report.remaining).or(self.remaining);
            on_progress(SearchProgress { found: self.found, remaining: self.remaining });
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

/// All entries that `request` finds, by index.
pub(crate) async fn collect(
    client: &Client,
    request: ListAuditRequest,
) -> Result<BTreeMap<u64, Entry>, InspectError> {
    let mut search = retry_throttled(client, || Search::start(client, request.clone())).await?;
    let mut entries = BTreeMap::new();
    while let Some(item) = search.next().await? {
        entries.extend(item.entry.map(|entry| (item.index, entry)));
    }
    Ok(entries)
}
