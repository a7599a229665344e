//! Searches the archive. A link or a summary decides whether a file is worth reading.

use std::ops::Range;
use std::sync::Arc;

use conclave_audit::accounts::AccountView;
use conclave_audit::action::AuditAction;
use conclave_audit::archive::{ArchiveDefect, Link, Summary, to_archived};
use conclave_audit::export::Line;
use conclave_audit::index::Query;
use conclave_proto::audit::ArchivedEntry;
use conclave_proto::v1::ListAuditResponse;
use futures::stream::{BoxStream, StreamExt, TryStreamExt};

use super::reader::{Archive, ReadError};
use crate::files::compute;

/// The matches of a full file can take 100 MB.
const PARALLEL_FILES: usize = 2;

/// A search of the archive.
#[derive(Clone)]
pub struct ArchiveQuery {
    /// The conditions.
    pub query: Arc<Query>,
    /// The indexes to search.
    pub entries: Range<u64>,
    /// Whether the search goes backwards.
    pub newest_first: bool,
    /// If not empty, the caller needs no entries of other actions.
    pub actions: &'static [AuditAction],
    /// What a further account may see. The conditions apply to that.
    pub view: Option<AccountView>,
}

/// The result of a search in one file.
pub struct FileMatches {
    /// In the order of the search.
    pub found: Vec<ListAuditResponse>,
    /// The entries of the file.
    pub entries: Range<u64>,
    /// The number of entries beyond the file.
    pub remaining: u64,
}

impl ArchiveQuery {
    /// False if the link shows that its file has no match.
    pub fn may_match(&self, link: &Link) -> bool {
        link.first_ms <= *self.query.period_ms.end()
            && self.query.action.as_ref().is_none_or(|action| link.may_have(action.as_str()))
            && (self.actions.is_empty()
                || self.actions.iter().any(|action| link.may_have(action.name())))
    }

    /// Whether all entries that can match are in the summary itself.
    fn is_answered_by(&self, summary: &Summary) -> bool {
        let mut wider =
            Query { period_ms: 0..=u64::MAX, request_id: None, ..Query::clone(&self.query) };
        // A view changes callers and resources, depending on fields that the counts lack.
        if self.view.is_some() {
            wider = Query { caller: None, resources: Vec::new(), ..wider };
        }
        let is_wanted = |entry| {
            wider.matches(0, entry)
                && (self.actions.is_empty()
                    || AuditAction::of(entry).is_some_and(|it| self.actions.contains(&it)))
        };
        let counted: u64 =
            summary.tallies().filter(|(_, it)| is_wanted(it)).map(|(tally, _)| tally.entries).sum();
        counted == summary.entries().filter(|(_, entry)| is_wanted(entry)).count() as u64
    }

    fn select(&self, found: ArchivedEntry) -> Option<ListAuditResponse> {
        let ArchivedEntry { index, time_ms, log_index, position, entry, hash } = found;
        let entry = match &self.view {
            Some(view) => view.show(entry?),
            None => entry,
        };
        (self.entries.contains(&index) && self.query.matches(time_ms, entry.as_ref()?)).then_some(
            ListAuditResponse {
                index,
                time_ms,
                log_index,
                position,
                entry,
                hash,
                ..Default::default()
            },
        )
    }

    /// The digest proves the whole file, so only the lines that may match need parsing.
    fn search_file(
        &self,
        summary: &Summary,
        file: &[u8],
    ) -> Result<Vec<ListAuditResponse>, ArchiveDefect> {
        let quoted_id =
            self.query.request_id.as_deref().map(|id| serde_json::Value::from(id).to_string());
        let mut found = Vec::new();
        summary.file.read(file, |bytes| {
            let text = str::from_utf8(bytes).map_err(|_| ArchiveDefect::Malformed)?;
            if quoted_id.as_ref().is_none_or(|id| text.contains(id))
                && let Line::Entry(entry) =
                    Line::parse(bytes).map_err(|_| ArchiveDefect::Malformed)?
            {
                found.extend(self.select(to_archived(*entry)));
            }
            Ok::<_, ArchiveDefect>(())
        })?;
        Ok(found)
    }
}

impl Archive {
    /// Searches each file that may have a match.
    pub async fn search(
        self: &Arc<Self>,
        wanted: ArchiveQuery,
    ) -> Result<BoxStream<'static, Result<FileMatches, ReadError>>, ReadError> {
        let mut links = self.links(wanted.entries.clone(), *wanted.query.period_ms.start()).await?;
        links.retain(|link| wanted.may_match(link));
        if wanted.newest_first {
            links.reverse();
        }
        let mut remaining: u64 =
            links.iter().map(|link| link.entries.end - link.entries.start).sum();
        let archive = Arc::clone(self);
        let searches = self.summaries(links).map_ok(move |summary| {
            remaining -= summary.link.entries.end - summary.link.entries.start;
            let archive = Arc::clone(&archive);
            let wanted = wanted.clone();
            let entries = summary.link.entries.clone();
            async move {
                let found = archive.find_in(summary, wanted).await?;
                Ok(FileMatches { found, entries, remaining })
            }
        });
        Ok(searches.try_buffered(PARALLEL_FILES).boxed())
    }

    /// The matches in one file, in the order of the search.
    pub async fn find_in(
        &self,
        summary: Summary,
        wanted: ArchiveQuery,
    ) -> Result<Vec<ListAuditResponse>, ReadError> {
        let newest_first = wanted.newest_first;
        let file = match wanted.is_answered_by(&summary) {
            true => None,
            false => self.file(&summary).await?.ok(),
        };
        let mut found = match file {
            Some(file) => {
                let (path, link) = (summary.file_path(), summary.link.clone());
                let found =
                    compute(&*self.files, move || wanted.search_file(&summary, &file)).await?;
                found.map_err(|defect| self.damage(&path, &link, &defect))?
            }
            // The changes outlive an expired file.
            None => {
                self.note_use_of_summaries();
                summary.extract.entries.into_iter().filter_map(|it| wanted.select(it)).collect()
            }
        };
        if newest_first {
            found.reverse();
        }
        Ok(found)
    }
}
