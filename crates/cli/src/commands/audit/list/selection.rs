//! The newest matching entries, in bounded memory.
//!
//! A listing shows the newest entries, but prints the oldest of them first, and a table needs the
//! widths of all rows. So a first search goes backwards. If its entries do not fit into memory, a
//! second search fetches them again, forwards. The log only grows, so both searches agree.

use std::io::{self, IsTerminal};

use conclave_inspect::audit::AuditSource;
use conclave_proto::v1::{ListAuditRequest, ListAuditResponse};
use prost::Message;

use crate::{commands::audit::search::Search, error::CliError};

/// The encoded entries that stay in memory: about 40,000 ordinary entries.
const KEPT_BYTES_MAX: usize = 16 << 20;

/// The result of the first search.
pub(super) struct Selection {
    pub(super) count: u64,
    /// Whether older entries match too.
    pub(super) is_truncated: bool,
    oldest_index: u64,
    /// The encoded entries, newest first. `None` if they did not fit.
    kept: Option<Vec<Vec<u8>>>,
}

/// The entries of a selection, oldest first.
pub(super) enum SelectedEntries {
    Kept(Vec<Vec<u8>>),
    /// `next` is the following entry of `search`, and `left` includes that entry.
    Fetched {
        search: Box<Search>,
        next: Option<Box<ListAuditResponse>>,
        left: u64,
    },
}

impl Selection {
    /// Finds the newest `request.limit` entries, and passes each of them to `measure`.
    pub(super) async fn find(
        source: &AuditSource,
        request: &ListAuditRequest,
        mut measure: impl FnMut(&ListAuditResponse),
    ) -> Result<Self, CliError> {
        // The extra entry reveals whether more entries match.
        let limit = request.limit.saturating_add(1);
        let backwards = ListAuditRequest { limit, newest_first: true, ..request.clone() };
        let mut search = Search::start(source, backwards).await?;
        let mut found = Self { count: 0, is_truncated: false, oldest_index: 0, kept: Some(vec![]) };
        let mut bytes = 0;
        while let Some(item) = search.next().await? {
            if found.count == request.limit {
                found.is_truncated = true;
                break;
            }
            measure(&item);
            found.count += 1;
            found.oldest_index = item.index;
            if let Some(kept) = &mut found.kept {
                kept.push(item.encode_to_vec());
                bytes += item.encoded_len() + size_of::<Vec<u8>>();
            }
            found.kept.take_if(|_| bytes > KEPT_BYTES_MAX);
        }
        Ok(found)
    }

    /// `request` is the request of [`Self::find`].
    pub(super) async fn into_entries(
        self,
        source: &AuditSource,
        request: ListAuditRequest,
    ) -> Result<SelectedEntries, CliError> {
        if let Some(kept) = self.kept {
            return Ok(SelectedEntries::Kept(kept));
        }
        let (first, limit) = (self.oldest_index, self.count);
        let forwards = ListAuditRequest { first, limit, newest_first: false, ..request };
        let mut search = Box::new(Search::start(source, forwards).await?);
        if io::stdout().is_terminal() {
            search.hide_progress();
        }
        let next = search.next().await?.filter(|item| item.index == first).ok_or_else(|| {
            CliError::NotDone("entries were archived during the listing; list again".to_owned())
        })?;
        Ok(SelectedEntries::Fetched { search, next: Some(Box::new(next)), left: limit })
    }
}

impl SelectedEntries {
    pub(super) async fn next(&mut self) -> Result<Option<ListAuditResponse>, CliError> {
        match self {
            Self::Kept(kept) => Ok(kept.pop().map(|bytes| {
                ListAuditResponse::decode(bytes.as_slice()).expect("this process encoded the entry")
            })),
            Self::Fetched { left: 0, .. } => Ok(None),
            Self::Fetched { search, next, left } => {
                *left -= 1;
                let item = match next.take() {
                    Some(item) => Some(*item),
                    None => search.next().await?,
                };
                item.map(Some)
                    .ok_or(CliError::Protocol("a listing lacks entries that it had before"))
            }
        }
    }
}
