//! A search of the audit log, as a stream of entries.

use std::collections::BTreeMap;
use std::ops::Range;

use conclave_archive::read::{ArchiveQuery, FileMatches, ReadError};
use conclave_audit::action::AuditAction;
use conclave_audit::index::{MORE_RESOURCES_MAX, ResourceName};
use conclave_client::{Client, ItemStream};
use conclave_proto::audit::Entry;
use conclave_proto::v1::{AuditRange, ListAuditRequest, ListAuditResponse, UnreadEntries};
use futures::stream::{BoxStream, TryStreamExt};

use super::source::AuditSource;
use crate::calls::retry_throttled;
use crate::error::InspectError;

/// The matching entries, each once and in the order of the request.
pub struct Search {
    source: AuditSource,
    /// A forward search moves `first` past the archived entries.
    request: ListAuditRequest,
    /// If not empty, the archive may leave out other actions.
    actions: &'static [AuditAction],
    part: Part,
    progress: SearchProgress,
}

/// The part of the log that a search is in.
enum Part {
    /// `older` are the archived entries with which a backward search goes on.
    Nodes {
        listing: Box<NodeListing>,
        older: Range<u64>,
    },
    Archive {
        files: BoxStream<'static, Result<FileMatches, ReadError>>,
        found: std::vec::IntoIter<ListAuditResponse>,
    },
    End,
}

/// A running search on a node.
struct NodeListing {
    stream: ItemStream<ListAuditResponse>,
    /// If not empty, the node ignores the resources, and the search selects the entries itself.
    resources: Vec<ResourceName>,
    /// The oldest entry that the node searches, if it has told that yet.
    first: Option<u64>,
}

/// How far a search has come.
#[derive(Clone, Copy)]
pub struct SearchProgress {
    pub(super) found: u64,
    /// An older node does not tell.
    pub(super) remaining: Option<u64>,
}

impl std::fmt::Display for SearchProgress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} entries found", self.found)?;
        self.remaining.map_or(Ok(()), |remaining| write!(f, ", {remaining} to search"))
    }
}

impl Search {
    /// Starts the search. With `more_resources`, all resources must be whole ARNs.
    pub async fn start(
        source: &AuditSource,
        request: ListAuditRequest,
    ) -> Result<Self, InspectError> {
        Self::start_among(source, request, &[]).await
    }

    async fn start_among(
        source: &AuditSource,
        request: ListAuditRequest,
        actions: &'static [AuditAction],
    ) -> Result<Self, InspectError> {
        let request =
            ListAuditRequest { progress: true, archived: source.is_through_nodes(), ..request };
        let progress = SearchProgress { found: 0, remaining: None };
        let mut search =
            Self { source: source.clone(), request, actions, part: Part::End, progress };
        search.enter_nodes().await?;
        Ok(search)
    }

    /// The next entry, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<ListAuditResponse>, InspectError> {
        self.next_reporting(|_| {}).await
    }

    /// Like [`Self::next`], and calls `on_progress` for each message of the node and each file.
    pub async fn next_reporting(
        &mut self,
        mut on_progress: impl FnMut(SearchProgress),
    ) -> Result<Option<ListAuditResponse>, InspectError> {
        while !matches!(self.part, Part::End)
            && (self.request.limit == 0 || self.progress.found < self.request.limit)
        {
            let found = self.advance().await?;
            on_progress(self.progress);
            if found.is_some() {
                self.progress.found += 1;
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Takes one message, entry or file.
    async fn advance(&mut self) -> Result<Option<ListAuditResponse>, InspectError> {
        match &mut self.part {
            Part::Nodes { listing, older } => match listing.stream.next().await? {
                Some(ListAuditResponse { progress: Some(report), unread, .. }) => {
                    self.progress.remaining = Some(report.remaining);
                    self.source.note_unread(unread);
                }
                Some(item) => return Ok(listing.selects(&item).then_some(item)),
                None => {
                    let older = older.clone();
                    self.enter_archive(older).await?;
                }
            },
            Part::Archive { found, .. } if found.len() > 0 => return Ok(found.next()),
            Part::Archive { files, found } => match files.try_next().await? {
                Some(FileMatches { found: matches, remaining, .. }) => {
                    *found = matches.into_iter();
                    self.progress.remaining = Some(remaining);
                }
                None if self.request.newest_first => self.part = Part::End,
                None => self.enter_nodes().await?,
            },
            Part::End => {}
        }
        Ok(None)
    }

    /// The node says where its entries begin, so a trim during the search skips nothing.
    async fn enter_nodes(&mut self) -> Result<(), InspectError> {
        let mut listing =
            Box::new(NodeListing::start(&self.source.client, self.request.clone()).await?);
        if self.source.covers_archive() && listing.first.is_none() {
            listing.read_start().await?;
            listing.first.ok_or(InspectError::Protocol(
                "the node does not say where its audit log begins",
            ))?;
        }
        if let Some(end) = listing.first.filter(|first| *first > self.request.first) {
            self.source.note_unread([UnreadEntries {
                entries: Some(AuditRange { first: self.request.first, end }),
                end_ms: u64::MAX,
                description: format!("the entries before {end} were not read, because the node has no archive, or is too old to search it"),
            }]);
        }
        let older = self.request.first
            ..listing.first.filter(|_| self.source.archive.is_some()).unwrap_or(0);
        if older.is_empty() || self.request.newest_first {
            self.part = Part::Nodes { listing, older };
            return Ok(());
        }
        drop(listing);
        self.request.first = older.end;
        self.enter_archive(older).await
    }

    async fn enter_archive(&mut self, entries: Range<u64>) -> Result<(), InspectError> {
        self.part = Part::End;
        if let Some(archive) = &self.source.archive
            && !entries.is_empty()
        {
            let query = self.source.to_query(&self.request, entries).await?;
            let files = archive.search(ArchiveQuery { actions: self.actions, ..query }).await?;
            self.part = Part::Archive { files, found: Vec::new().into_iter() };
        }
        Ok(())
    }
}

impl NodeListing {
    async fn start(client: &Client, mut request: ListAuditRequest) -> Result<Self, InspectError> {
        if request.more_resources.len() <= MORE_RESOURCES_MAX {
            let stream = client.list_audit(request.clone()).await?.value;
            let mut listing = Self { stream, resources: Vec::new(), first: None };
            // A node that knows `more_resources` begins with a progress report.
            if request.more_resources.is_empty() || listing.read_start().await? {
                return Ok(listing);
            }
        }
        let mut names = std::mem::take(&mut request.more_resources);
        names.push(std::mem::take(&mut request.resource));
        let names = names.into_iter().filter(|name| !name.is_empty());
        let stream = client.list_audit(ListAuditRequest { limit: 0, ..request }).await?.value;
        Ok(Self { stream, resources: names.map(ResourceName::Exact).collect(), first: None })
    }

    /// Takes the first message, and returns whether it is a progress report.
    async fn read_start(&mut self) -> Result<bool, InspectError> {
        let report = self.stream.next().await?.and_then(|first| first.progress);
        self.first = report.and_then(|report| report.searched).map(|searched| searched.first);
        Ok(report.is_some())
    }

    fn selects(&self, item: &ListAuditResponse) -> bool {
        let is_named = |entry| self.resources.iter().any(|name| name.is_in(entry));
        self.resources.is_empty() || item.entry.as_ref().is_some_and(is_named)
    }
}

/// All entries that `request` finds, by index.
pub(crate) async fn collect(
    source: &AuditSource,
    request: ListAuditRequest,
) -> Result<BTreeMap<u64, Entry>, InspectError> {
    collect_among(source, request, &[]).await
}

/// Like [`collect`], for a caller who needs only `actions`. That spares it most of the archive.
pub(crate) async fn collect_among(
    source: &AuditSource,
    request: ListAuditRequest,
    actions: &'static [AuditAction],
) -> Result<BTreeMap<u64, Entry>, InspectError> {
    // A node learns of the actions only through the filter.
    let requests =
        match source.is_through_nodes() && request.action.is_empty() && !actions.is_empty() {
            true => {
                let of_action = |it: &AuditAction| ListAuditRequest {
                    action: it.name().to_owned(),
                    ..request.clone()
                };
                actions.iter().map(of_action).collect()
            }
            false => vec![request],
        };
    let mut entries = BTreeMap::new();
    for request in requests {
        let start = || Search::start_among(source, request.clone(), actions);
        let mut search = retry_throttled(&source.client, start).await?;
        while let Some(item) = search.next().await? {
            entries.extend(item.entry.map(|entry| (item.index, entry)));
        }
    }
    Ok(entries)
}
