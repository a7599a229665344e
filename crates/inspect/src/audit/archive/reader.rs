//! Finds, fetches and authenticates the files of the archive.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_audit::archive::{
    ARCHIVE_TARGET, ArchiveDefect, Link, LinkWalk, SUMMARIES_FOLDER, Summary,
};
use conclave_audit::{Hash, Utc, VerifierKey};
use conclave_client::Client;
use conclave_proto::v1::AuditHeadRequest;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use parking_lot::Mutex;

use crate::error::InspectError;

/// The summaries or listings that are on their way at once.
pub(super) const PARALLEL_READS: usize = 16;

/// A bucket or a directory. It displays as its address.
pub trait ArchiveFiles: std::fmt::Display + Send + Sync {
    /// `None` for a missing file.
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Vec<u8>>, InspectError>>;
    /// The sorted paths of the days in `folder`.
    fn list_days<'a>(&'a self, folder: &'a str)
    -> BoxFuture<'a, Result<Vec<String>, InspectError>>;
    /// The sorted paths of the files of a day.
    fn list_files<'a>(&'a self, day: &'a str) -> BoxFuture<'a, Result<Vec<String>, InspectError>>;
}

/// The archive, for the time of one command.
pub struct Archive {
    pub(super) files: Box<dyn ArchiveFiles>,
    pub(super) key: VerifierKey,
    /// Names the newest summary. Without a cluster, a listing does.
    cluster: Option<Client>,
    /// The newest summary whose signature was checked.
    newest: Mutex<Option<Link>>,
    /// The links in the summaries that a walk has read.
    earlier: Mutex<HashMap<Hash, Vec<Link>>>,
    /// The entries that a question has needed in vain, by their first index.
    gaps: Mutex<BTreeMap<u64, UnreadRange>>,
    has_used_summaries: AtomicBool,
}

#[derive(Clone, Copy)]
struct UnreadRange {
    end: u64,
    /// `None` at the start of the log.
    first_ms: Option<u64>,
    /// `None` just before the entries that the nodes keep.
    last_ms: Option<u64>,
}

impl Archive {
    /// Reads nothing yet. `key` must have signed the newest summary.
    pub fn new(
        files: Box<dyn ArchiveFiles>,
        key: VerifierKey,
        cluster: Option<Client>,
    ) -> Arc<Self> {
        Arc::new(Self {
            files,
            key,
            cluster,
            newest: Mutex::default(),
            earlier: Mutex::default(),
            gaps: Mutex::default(),
            has_used_summaries: AtomicBool::new(false),
        })
    }

    /// The files with any of the `wanted` entries from `since_ms` on, oldest first. An end of
    /// `u64::MAX` stands for the end of the archive. Other wanted entries become gaps.
    pub async fn links(
        self: &Arc<Self>,
        wanted: Range<u64>,
        since_ms: u64,
    ) -> Result<Vec<Link>, InspectError> {
        let mut walk = LinkWalk::new(Vec::from_iter(self.find_newest().await?));
        while let Some(link) = walk.next_link(wanted.start, since_ms) {
            if !self.earlier.lock().contains_key(&link.sha256) {
                let earlier = match self.summary(&link).await {
                    // The question that needs this summary reports its damage.
                    Ok(None) | Err(InspectError::Unproven(_)) => Vec::new(),
                    read => read?.map(|summary| summary.earlier).unwrap_or_default(),
                };
                self.earlier.lock().insert(link.sha256, earlier);
            }
            walk.take(&self.earlier.lock()[&link.sha256]);
        }
        let mut links = walk.finish();
        let mut next = 0;
        let mut first_ms = None;
        for link in &links {
            if next.max(wanted.start) < link.entries.start.min(wanted.end)
                && link.first_ms >= since_ms
            {
                self.gaps.lock().insert(
                    next,
                    UnreadRange { end: link.entries.start, first_ms, last_ms: Some(link.first_ms) },
                );
            }
            next = link.entries.end;
            first_ms = Some(link.last_ms);
        }
        if next < wanted.end && wanted.end != u64::MAX {
            self.gaps.lock().insert(next, UnreadRange { end: wanted.end, first_ms, last_ms: None });
        }
        links.retain(|it| {
            wanted.start < it.entries.end && it.entries.start < wanted.end && it.last_ms >= since_ms
        });
        Ok(links)
    }

    /// `None` for a missing summary, which becomes a gap.
    pub async fn summary(&self, link: &Link) -> Result<Option<Summary>, InspectError> {
        let Some(stored) = self.read_or_note_gap(&link.path(), link).await? else {
            return Ok(None);
        };
        let wanted = link.clone();
        let opened = compute(move || Summary::open(&stored, &wanted)).await;
        opened.map(Some).map_err(|defect| self.damage(&link.path(), link, &defect))
    }

    /// Like [`Self::summary`] for each of `links`, several at a time.
    pub fn summaries(
        self: &Arc<Self>,
        links: Vec<Link>,
    ) -> BoxStream<'static, Result<Summary, InspectError>> {
        let archive = Arc::clone(self);
        let reads = stream::iter(links).map(move |link| {
            let archive = Arc::clone(&archive);
            async move { archive.summary(&link).await }
        });
        reads
            .buffered(PARALLEL_READS)
            .try_filter_map(|summary| std::future::ready(Ok(summary)))
            .boxed()
    }

    /// The compressed entries, which the caller checks against the summary. `None` for a missing or
    /// expired file, which becomes a gap.
    pub async fn file(&self, summary: &Summary) -> Result<Option<Vec<u8>>, InspectError> {
        self.read_or_note_gap(&summary.file_path(), &summary.link).await
    }

    /// The error for a defect of the file `path`, which belongs to `link`.
    pub fn damage(&self, path: &str, link: &Link, defect: &ArchiveDefect) -> InspectError {
        InspectError::Unproven(format!(
            "the archive cannot prove {link}: {}/{path} {defect}",
            self.files
        ))
    }

    /// The ranges that were not read so far, each with the time of its end and a description.
    pub fn gaps(&self) -> Vec<(u64, String)> {
        let mut joined = Vec::<(u64, UnreadRange)>::new();
        for (&first, &gap) in self.gaps.lock().iter() {
            match joined.last_mut() {
                Some((_, last)) if last.end >= gap.end => {}
                Some((_, last)) if last.end >= first => {
                    *last = UnreadRange { first_ms: last.first_ms, ..gap }
                }
                _ => joined.push((first, gap)),
            }
        }
        let describe = |(first, gap): (u64, UnreadRange)| {
            let from = gap.first_ms.map_or("the start".to_owned(), |ms| Utc(ms).to_string());
            let to =
                gap.last_ms.map_or("the oldest kept entry".to_owned(), |ms| Utc(ms).to_string());
            let text = format!(
                "the entries {first} to {}, from {from} to {to}, are expired or missing in the archive, and were not read",
                gap.end - 1
            );
            (gap.last_ms.unwrap_or(u64::MAX), text)
        };
        joined.into_iter().map(describe).collect()
    }

    pub(crate) fn note_use_of_summaries(&self) {
        self.has_used_summaries.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_used_summaries(&self) -> bool {
        self.has_used_summaries.load(Ordering::Relaxed)
    }

    /// The summaries of a day that any of `keys` has signed, of any history.
    pub(super) async fn signed_summaries<'a>(
        &'a self,
        day: &str,
        keys: &'a [VerifierKey],
    ) -> Result<BoxStream<'a, Result<Summary, InspectError>>, InspectError> {
        let reads = stream::iter(self.files.list_files(day).await?).map(move |path| async move {
            let stored = self.files.read(&path).await?.unwrap_or_default();
            Ok(keys.iter().find_map(|key| Summary::open_signed(&stored, key).ok().flatten()))
        });
        Ok(reads
            .buffered(PARALLEL_READS)
            .try_filter_map(|summary| std::future::ready(Ok(summary)))
            .boxed())
    }

    async fn read_or_note_gap(
        &self,
        path: &str,
        link: &Link,
    ) -> Result<Option<Vec<u8>>, InspectError> {
        let stored = self.files.read(path).await?;
        if stored.is_none() {
            let gap = UnreadRange {
                end: link.entries.end,
                first_ms: Some(link.first_ms),
                last_ms: Some(link.last_ms),
            };
            self.gaps.lock().insert(link.entries.start, gap);
        }
        Ok(stored)
    }

    /// `None` before the leader has written a file.
    async fn find_newest(&self) -> Result<Option<Link>, InspectError> {
        let known = self.newest.lock().clone();
        let newest = match &self.cluster {
            Some(client) => match fetch_newest_link(client).await? {
                None => return Ok(None),
                Some(named) if known.as_ref().is_some_and(|it| it.sha256 == named.sha256) => {
                    return Ok(known);
                }
                Some(named) => self.open_newest(&named).await?,
            },
            None if known.is_some() => return Ok(known),
            None => self.find_newest_offline().await?,
        };
        self.earlier.lock().insert(newest.link.sha256, newest.earlier);
        Ok(Some(self.newest.lock().insert(newest.link).clone()))
    }

    async fn open_newest(&self, named: &Link) -> Result<Summary, InspectError> {
        let path = named.path();
        let stored = self.files.read(&path).await?.ok_or_else(|| {
            InspectError::Unproven(format!("{} lacks the domain's newest summary, of {named}; check that the location is the nodes' audit.archive_to, and see `conclave doctor`", self.files))
        })?;
        match Summary::open_signed(&stored, &self.key) {
            Ok(Some(summary)) if summary.link.sha256 == named.sha256 => Ok(summary),
            Ok(None) => Err(InspectError::Unproven(format!(
                "the given audit key has not signed the newest summary in {}. If the key was replaced, get the new one from the share holders; the leader begins to use it within seconds",
                self.files
            ))),
            other => Err(self.damage(&path, named, &other.err().unwrap_or(ArchiveDefect::Digest))),
        }
    }

    async fn find_newest_offline(&self) -> Result<Summary, InspectError> {
        for day in self.files.list_days(SUMMARIES_FOLDER).await?.iter().rev() {
            let mut summaries = self.signed_summaries(day, std::slice::from_ref(&self.key)).await?;
            let mut newest = None;
            while let Some(summary) = summaries.try_next().await? {
                newest = newest
                    .into_iter()
                    .chain([summary])
                    .max_by_key(|it| (it.link.last_ms, it.link.entries.end));
            }
            if let Some(newest) = newest {
                return Ok(newest);
            }
        }
        Err(InspectError::Unproven(format!(
            "{} has no intact summary that the given audit key has signed; check the key, and give the parent of `summaries`",
            self.files
        )))
    }
}

async fn fetch_newest_link(client: &Client) -> Result<Option<Link>, InspectError> {
    let cursors = client.only_open().head(AuditHeadRequest::default()).await?.value.shipped;
    let cursor = cursors.into_iter().find(|cursor| cursor.target == ARCHIVE_TARGET).ok_or_else(|| {
        InspectError::Invalid("the nodes have no audit.archive_to, or you are not of the first account; leave out --audit-archive and CONCLAVE_AUDIT_ARCHIVE".to_owned())
    })?;
    let links = Link::parse_all(&cursor.archive.unwrap_or_default().links);
    Ok(links.map_err(|_| InspectError::Protocol("the cursor of the archive is malformed"))?.pop())
}

/// Lets several files be decompressed at once.
pub(super) async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}
