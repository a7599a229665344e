//! Fetches and authenticates the files of the archive.

use std::collections::{BTreeSet, HashMap};
use std::error::Error;
use std::ops::Range;
use std::sync::Arc;

use conclave_audit::archive::{ArchiveDefect, FileName, Link, LinkWalk, Summary};
use conclave_audit::{Hash, VerifierKey};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use parking_lot::Mutex;

use super::anchor::Anchor;
use super::gaps::{Gap, Gaps};
use crate::expiry::Expiry;
use crate::files::{Absence, ArchiveFiles, Outage, Stored, compute, read_packed};

/// The summaries or listings that are on their way at once.
pub(super) const PARALLEL_READS: usize = 16;

/// Why a question has no answer.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The store has failed.
    #[error(transparent)]
    Outage(#[from] Outage),
    /// A file is damaged, forged or lost.
    #[error("{0}")]
    Unproven(String),
    /// The question needs files that cannot be read.
    #[error("{0}")]
    Incomplete(String),
    /// The error of [`super::anchor::NewestLink`].
    #[error(transparent)]
    Cluster(Box<dyn Error + Send + Sync>),
}

/// The archive, for the time of one question.
pub struct Archive {
    pub(super) files: Box<dyn ArchiveFiles>,
    pub(super) key: VerifierKey,
    pub(super) anchor: Anchor,
    now_ms: u64,
    pub(super) seen: Mutex<Seen>,
}

/// What the reads so far have shown.
#[derive(Default)]
pub(super) struct Seen {
    /// The newest summary whose signature was checked.
    pub(super) newest: Option<Link>,
    /// The stated age in that summary, or in the node's configuration.
    pub(super) expires_days: Option<u32>,
    /// The links in the summaries that a walk has needed.
    pub(super) earlier: HashMap<Hash, Result<Vec<Link>, Absence>>,
    /// The audit keys in the linked summaries.
    pub(super) keys: Vec<VerifierKey>,
    /// The paths of the linked files that were read behind a delete marker.
    pub(super) hidden: BTreeSet<String>,
    pub(super) has_used_summaries: bool,
    /// A clause about a summary that was not read, and may be newer than `newest`.
    pub(super) unread_summary: Option<String>,
    gaps: Gaps,
}

impl Archive {
    /// Reads nothing yet. `key` is the present audit key.
    pub fn new(
        files: Box<dyn ArchiveFiles>,
        key: VerifierKey,
        anchor: Anchor,
        now_ms: u64,
    ) -> Arc<Self> {
        Arc::new(Self { files, key, anchor, now_ms, seen: Mutex::default() })
    }

    /// The files with any of the `wanted` entries from `since_ms` on, oldest first. An end of
    /// `u64::MAX` stands for the end of the archive. Other wanted entries become gaps.
    pub async fn links(&self, wanted: Range<u64>, since_ms: u64) -> Result<Vec<Link>, ReadError> {
        let mut walk = LinkWalk::new(self.find_newest().await?);
        // Why the walk has not come further back.
        let mut obstacle = None;
        while let Some(link) = walk.next_link(wanted.start, since_ms) {
            let earlier = self.read_earlier(&link).await?;
            let has_led_further = walk.take(earlier.as_deref().unwrap_or_default());
            obstacle = obstacle.or(earlier.err()).filter(|_| !has_led_further);
        }
        let mut links = walk.finish();
        let mut next = 0;
        let mut first_ms = None;
        let gaps = &mut self.seen.lock().gaps;
        for link in &links {
            let cause = obstacle.take().unwrap_or(Absence::Unlinked);
            if next.max(wanted.start) < link.entries.start.min(wanted.end)
                && link.first_ms >= since_ms
            {
                let entries = next..link.entries.start;
                gaps.add(Gap { entries, first_ms, last_ms: Some(link.first_ms), cause });
            }
            next = link.entries.end;
            first_ms = Some(link.last_ms);
        }
        if next < wanted.end && wanted.end != u64::MAX {
            let entries = next..wanted.end;
            gaps.add(Gap { entries, first_ms, last_ms: None, cause: Absence::Unlinked });
        }
        links.retain(|it| {
            wanted.start < it.entries.end && it.entries.start < wanted.end && it.last_ms >= since_ms
        });
        Ok(links)
    }

    /// A summary that cannot be read becomes a gap.
    pub async fn summary(&self, link: &Link) -> Result<Result<Summary, Absence>, ReadError> {
        let opened = self.open_summary(link).await?;
        Ok(opened.inspect_err(|cause| self.seen.lock().gaps.add(Gap::of(link, *cause))))
    }

    /// Like [`Self::summary`] for each of `links`, several at a time.
    pub fn summaries(
        self: &Arc<Self>,
        links: Vec<Link>,
    ) -> BoxStream<'static, Result<Summary, ReadError>> {
        let archive = Arc::clone(self);
        let reads = stream::iter(links).map(move |link| {
            let archive = Arc::clone(&archive);
            async move { archive.summary(&link).await }
        });
        reads
            .buffered(PARALLEL_READS)
            .try_filter_map(|summary| std::future::ready(Ok(summary.ok())))
            .boxed()
    }

    /// The compressed entries, which the caller checks against the summary. A file that cannot be read
    /// becomes a gap.
    pub async fn file(&self, summary: &Summary) -> Result<Stored, ReadError> {
        self.file_unless_expired(summary, false).await
    }

    /// Like [`Self::file`]. With `presumes_expiry`, it does not look behind a delete marker, even
    /// if no age is stated.
    pub async fn file_unless_expired(
        &self,
        summary: &Summary,
        presumes_expiry: bool,
    ) -> Result<Stored, ReadError> {
        let path = summary.file_path();
        let expiry = self.expiry_of(summary);
        let stored = match read_packed(&*self.files, &path).await? {
            Err(it) if it.is_removed() && expiry.has_passed(summary.link.last_ms) => {
                Err(Absence::Expired)
            }
            stored if presumes_expiry => stored,
            stored => self.look_behind_marker(&path, stored).await?,
        };
        let stored = match stored {
            Err(Absence::Missing) if expiry.days.is_none() => Err(Absence::ExpiredOrMissing),
            stored => stored,
        };
        Ok(stored.inspect_err(|cause| self.seen.lock().gaps.add(Gap::of(&summary.link, *cause))))
    }

    /// The operators may have changed the age since they wrote the file, so the shorter one counts.
    pub fn expiry_of(&self, summary: &Summary) -> Expiry {
        let present = self.expiry();
        Expiry { days: [summary.expires_days, present.days].into_iter().flatten().min(), ..present }
    }

    /// The age that the operators state at present.
    pub fn expiry(&self) -> Expiry {
        Expiry { days: self.seen.lock().expires_days, now_ms: self.now_ms }
    }

    /// The error for the file `path` of `link`. `problem` continues the file's name.
    pub fn describe(&self, path: &str, link: &Link, problem: impl std::fmt::Display) -> String {
        format!("the archive cannot prove {link}: {}/{path} {problem}", self.files)
    }

    /// The error for a defect of the file `path`, which belongs to `link`.
    pub fn damage(&self, path: &str, link: &Link, defect: &ArchiveDefect) -> ReadError {
        ReadError::Unproven(self.describe(path, link, defect))
    }

    /// The entries that were not read so far, oldest first.
    pub fn gaps(&self) -> Vec<Gap> {
        self.seen.lock().gaps.joined()
    }

    /// Like [`Self::gaps`], and forgets them.
    pub fn take_gaps(&self) -> Vec<Gap> {
        std::mem::take(&mut self.seen.lock().gaps).joined()
    }

    /// The error for a question that has run into the gaps.
    pub fn incomplete(&self) -> ReadError {
        ReadError::Incomplete(Vec::from_iter(self.gaps().iter().map(Gap::to_string)).join("; "))
    }

    /// A clause if somebody has hidden files that the answers so far rest on.
    pub fn describe_hidden(&self) -> Option<String> {
        let hidden = &self.seen.lock().hidden;
        Some(format!(
            "delete markers hide {} of the archive's files, first {}/{}. Their old versions were read, but a lifecycle rule may remove those, so remove the markers",
            hidden.len(),
            self.files,
            hidden.first()?
        ))
    }

    /// Whether the file that begins with the entry `first` was read behind a delete marker.
    pub fn is_hidden_from(&self, first: u64) -> bool {
        let hidden = &self.seen.lock().hidden;
        hidden.iter().filter_map(|path| FileName::parse(path)).any(|it| it.entries.start == first)
    }

    /// A clause if a listing could not look behind delete markers.
    pub fn describe_unseen(&self) -> Option<String> {
        self.files.describe_unseen()
    }

    /// Notes that an answer rests on the counts or the entries in summaries.
    pub fn note_use_of_summaries(&self) {
        self.seen.lock().has_used_summaries = true;
    }

    /// See [`Self::note_use_of_summaries`].
    pub fn has_used_summaries(&self) -> bool {
        self.seen.lock().has_used_summaries
    }

    /// Reads a file that a link names, also behind a delete marker.
    pub(super) async fn read_linked(&self, path: &str) -> Result<Stored, Outage> {
        self.look_behind_marker(path, read_packed(&*self.files, path).await?).await
    }

    async fn look_behind_marker(&self, path: &str, current: Stored) -> Result<Stored, Outage> {
        if !current.as_ref().is_err_and(|absence| absence.is_removed()) {
            return Ok(current);
        }
        let stored = self.files.read_hidden(path).await?.unwrap_or(current);
        self.seen.lock().hidden.extend(stored.is_ok().then(|| path.to_owned()));
        Ok(stored)
    }

    async fn read_earlier(&self, link: &Link) -> Result<Result<Vec<Link>, Absence>, ReadError> {
        if let Some(known) = self.seen.lock().earlier.get(&link.sha256) {
            return Ok(known.clone());
        }
        let earlier = match self.open_summary(link).await {
            // The question that needs this summary reports its damage.
            Err(ReadError::Unproven(_)) => Err(Absence::Missing),
            read => read?.map(|summary| summary.earlier),
        };
        self.seen.lock().earlier.insert(link.sha256, earlier.clone());
        Ok(earlier)
    }

    async fn open_summary(&self, link: &Link) -> Result<Result<Summary, Absence>, ReadError> {
        let path = link.path();
        let stored = match self.read_linked(&path).await? {
            Ok(stored) => stored,
            Err(absence) => return Ok(Err(absence)),
        };
        let wanted = link.clone();
        let opened = compute(&*self.files, move || Summary::open(&stored, &wanted)).await?;
        let summary = opened.map_err(|defect| self.damage(&path, link, &defect))?;
        let keys = &mut self.seen.lock().keys;
        if !keys.contains(&summary.file.header.audit_key) {
            keys.push(summary.file.header.audit_key.clone());
        }
        Ok(Ok(summary))
    }
}
