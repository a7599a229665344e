//! Finds the summaries from which a reader follows the links.

use std::collections::HashSet;

use conclave_audit::archive::{
    ArchiveDefect, HOUR_MS, Link, SUMMARIES_FOLDER, Summary, day_folder,
};
use conclave_audit::{Expectation, VerifierKey};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};

use super::anchor::Anchor;
use super::reader::{Archive, PARALLEL_READS, ReadError};
use crate::files::{Absence, Outage, read_packed};
use crate::listing::{Class, StoredObject};

/// An object in a folder of summaries.
enum ListedSummary {
    Signed(Box<Summary>),
    /// With the path and the cause, as a clause.
    Unread(String),
    /// Not a summary, or signed by another key.
    Other,
}

impl Archive {
    /// Gives `visit` the summaries that continue the log from `point` on, in every history, each
    /// after its predecessor. `point` has a chain hash, and is from `time_ms`. `key` is the audit key of
    /// that time, and counts beside the archive's own key.
    ///
    /// # Errors
    /// Also after the visits, if the archive may have further such summaries.
    pub async fn visit_later_summaries(
        &self,
        point: &Expectation,
        time_ms: u64,
        key: &VerifierKey,
        mut visit: impl FnMut(&Summary),
    ) -> Result<(), ReadError> {
        let keys = [key.clone(), self.key.clone()];
        let first_day = day_folder(SUMMARIES_FOLDER, time_ms.saturating_sub(HOUR_MS));
        let (days, mut unread) = self.list_days().await?;
        if days.is_empty() && unread.is_none() {
            return Err(ReadError::Incomplete(format!("{} has no summaries", self.files)));
        }
        let mut reached = HashSet::from([point.hash]);
        for day in days.iter().filter(|day| **day >= first_day) {
            let mut summaries = self.read_day(day, &keys).await?;
            while let Some(listed) = summaries.try_next().await? {
                let Some(summary) = listed.into_signed(&mut unread) else { continue };
                let mut continues = reached.contains(&summary.file.header.start.hash);
                if !continues && summary.link.entries.contains(&point.size) {
                    self.visit_entries(&summary, |_, entry| continues |= entry.hash == point.hash)
                        .await?;
                }
                if continues && reached.insert(summary.file.end.hash) {
                    visit(&summary);
                }
            }
        }
        unread
            .or_else(|| self.describe_unseen())
            .map_or(Ok(()), |it| Err(ReadError::Incomplete(it)))
    }

    /// Oldest first. Empty before the leader has written a file.
    pub(super) async fn find_newest(&self) -> Result<Vec<Link>, ReadError> {
        let known = self.seen.lock().newest.clone();
        let newest = match (&self.anchor, known) {
            (Anchor::Records { links, expires_days }, _) => {
                self.seen.lock().expires_days = *expires_days;
                return Ok(links.clone());
            }
            (Anchor::Cluster(cluster), known) => {
                let Some(named) = cluster.fetch().await.map_err(ReadError::Cluster)? else {
                    return Ok(Vec::new());
                };
                if let Some(known) = known.filter(|it| it.sha256 == named.sha256) {
                    return Ok(vec![known]);
                }
                self.open_newest(&named).await?
            }
            (Anchor::Listing, Some(known)) => return Ok(vec![known]),
            (Anchor::Listing, None) => self.find_newest_offline().await?,
        };
        let mut seen = self.seen.lock();
        seen.earlier.insert(newest.link.sha256, Ok(newest.earlier));
        seen.expires_days = newest.expires_days;
        seen.newest = Some(newest.link.clone());
        Ok(vec![newest.link])
    }

    async fn open_newest(&self, named: &Link) -> Result<Summary, ReadError> {
        let path = named.path();
        let stored = self.read_linked(&path).await?.map_err(|absence| match absence {
            Absence::Missing => ReadError::Unproven(format!("{} lacks the domain's newest summary, of {named}; check that the location is the nodes' audit.archive_to, and see `conclave doctor`", self.files)),
            Absence::Cold => ReadError::Incomplete(self.describe(&path, named, absence)),
            _ => ReadError::Unproven(self.describe(&path, named, absence)),
        })?;
        match Summary::open_signed(&stored, &self.key) {
            Ok(Some(summary)) if summary.link.sha256 == named.sha256 => Ok(summary),
            Ok(None) => Err(ReadError::Unproven(format!(
                "the given audit key has not signed the newest summary in {}. If the key was replaced, get the new one from the share holders; the leader begins to use it within seconds",
                self.files
            ))),
            other => Err(self.damage(&path, named, &other.err().unwrap_or(ArchiveDefect::Digest))),
        }
    }

    async fn find_newest_offline(&self) -> Result<Summary, ReadError> {
        let (days, mut unread) = self.list_days().await?;
        for day in days.iter().rev() {
            let mut summaries = self.read_day(day, std::slice::from_ref(&self.key)).await?;
            let mut newest = None;
            while let Some(listed) = summaries.try_next().await? {
                // After a rewind, two summaries can have the same entries. The visible one comes later.
                newest = newest
                    .into_iter()
                    .chain(listed.into_signed(&mut unread))
                    .max_by_key(|it| (it.link.last_ms, it.link.entries.end));
            }
            if let Some(newest) = newest {
                self.seen.lock().unread_summary = unread;
                return Ok(newest);
            }
        }
        Err(ReadError::Unproven(match unread {
            Some(unread) => format!("{} has no readable summary: {unread}", self.files),
            None if days.is_empty() => format!(
                "{} has no summaries; give the parent of the folder `summaries`, and copy it along with `entries`",
                self.files
            ),
            None => format!(
                "{} has no intact summary that the given audit key has signed; check the key, and give the parent of `summaries`",
                self.files
            ),
        }))
    }

    /// The sorted folders of summaries, and a clause if a link is in the place of one.
    async fn list_days(&self) -> Result<(Vec<String>, Option<String>), Outage> {
        let is_day = |path: &str| path.contains("/date=");
        let mut listing = self.files.list(SUMMARIES_FOLDER).await?;
        listing.folders.retain(|path| is_day(path));
        let linked = listing.objects.iter().find(|it| it.classify(is_day) == Class::Linked);
        Ok((listing.folders, linked.map(|it| format!("{} {}", it.path, Absence::Linked))))
    }

    /// The summaries of a day, of any history, by their entries.
    async fn read_day<'a>(
        &'a self,
        day: &str,
        keys: &'a [VerifierKey],
    ) -> Result<BoxStream<'a, Result<ListedSummary, Outage>>, Outage> {
        let mut objects = self.files.list(day).await?.objects;
        objects.sort_by_cached_key(|it| {
            let range = it.path.rsplit_once('-').unwrap_or_default().0.to_owned();
            (range, it.classify(Link::is_path) == Class::Ours)
        });
        let reads = stream::iter(objects).map(move |object| self.read_listed(object, keys));
        Ok(reads.buffered(PARALLEL_READS).boxed())
    }

    async fn read_listed(
        &self,
        object: StoredObject,
        keys: &[VerifierKey],
    ) -> Result<ListedSummary, Outage> {
        let path = &object.path;
        let class = object.classify(Link::is_path);
        let stored = match class {
            Class::Harmless | Class::Foreign => return Ok(ListedSummary::Other),
            Class::Ours | Class::Cold => read_packed(&*self.files, path).await?,
            Class::Hidden => self.files.read_hidden(path).await?.unwrap_or(Err(Absence::Hidden)),
            Class::Linked => Err(Absence::Linked),
            Class::Unpacked if self.files.has(&format!("{path}.gz")).await? => {
                return Ok(ListedSummary::Other);
            }
            Class::Unpacked => {
                return Ok(ListedSummary::Unread(format!("{path}.gz {}", Absence::Unpacked)));
            }
        };
        let stored = match stored {
            Ok(stored) => stored,
            Err(absence) => return Ok(ListedSummary::Unread(format!("{path} {absence}"))),
        };
        for key in keys {
            match Summary::open_signed(&stored, key) {
                Ok(None) => {}
                Ok(Some(summary)) => return Ok(ListedSummary::Signed(Box::new(summary))),
                Err(_) if class == Class::Hidden => break,
                Err(defect) => return Ok(ListedSummary::Unread(format!("{path} {defect}"))),
            }
        }
        Ok(ListedSummary::Other)
    }
}

impl ListedSummary {
    /// Keeps the first clause about an unread summary in `unread`.
    fn into_signed(self, unread: &mut Option<String>) -> Option<Summary> {
        match self {
            Self::Signed(summary) => return Some(*summary),
            Self::Unread(clause) => _ = unread.get_or_insert(clause),
            Self::Other => {}
        }
        None
    }
}
