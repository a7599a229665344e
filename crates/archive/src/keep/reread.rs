//! Compares files of the archive with this node's own chain, and repairs them.
//!
//! | a file of entries that is | the leader |
//! |---|---|
//! | unreachable | tries again later |
//! | gone or cold, and has the stated age | leaves it as it is |
//! | cold | writes a warm copy, because it trims nothing unread |
//! | gone and old, while no age is stated | writes it again, and asks for the statement |
//! | otherwise unusable | writes it again, and reports damage |
//!
//! A lost summary breaks the links, so the leader *rewinds* the cursor to the start of the window, and
//! writes new summaries. A summary that is cold, unpacked or linked is not lost, and stops the trim.

use conclave_audit::archive::{ArchiveDefect, FileFacts, HOUR_MS, Link, LinkWalk, Summary};
use conclave_planted_bugs::Bug;
use futures::StreamExt;
use futures::future::join;
use futures::stream::FuturesUnordered;

use super::cursor::Cursor;
use super::host::{Archivist, CursorChange, KeepError, shorten};
use crate::files::{Absence, Stored, compute, read_packed};

/// The files that a second voter checks in one call.
pub const LINKS_PER_CALL: usize = 16;

/// What the other voters see of a summary.
enum SummarySurvey {
    NoOtherVoter,
    SeenBy(String),
    /// With the answer of each voter. `is_confirmed`: at least one location works, and lacks it.
    Unseen {
        reasons: Vec<String>,
        is_confirmed: bool,
    },
}

/// Why the entries of a file may leave the nodes.
#[derive(PartialEq)]
pub(super) enum Clearance {
    Verified,
    Expired,
}

impl Archivist<'_> {
    /// A voter's part in the leader's check. Returns what is wrong with the first unusable file.
    pub async fn check_for_leader(
        &self,
        links: &[Link],
        with_entries: bool,
    ) -> Result<Option<String>, KeepError> {
        let check = async {
            for link in links {
                let summary = self.read_summary(link).await?;
                if with_entries {
                    self.check_file(&summary).await?;
                }
            }
            Ok(())
        };
        match check.await {
            Ok(()) => Ok(None),
            Err(found @ (KeepError::Defect { .. } | KeepError::Absent { .. })) => {
                Ok(Some(found.to_string()))
            }
            Err(error) => Err(error),
        }
    }

    /// The links from just before the window on, oldest first.
    pub(super) async fn read_links(&self, cursor: &Cursor) -> Result<Vec<Link>, KeepError> {
        let mut walk = LinkWalk::new(cursor.links.clone());
        while let Some(link) = walk.next_link(cursor.start.head.size, 0) {
            walk.take(&self.read_summary_or_rewind(&link).await?.earlier);
        }
        Ok(walk.finish())
    }

    /// Succeeds if this node and a second voter have just cleared the files of all `links`. Returns the
    /// number of expired entries.
    pub(super) async fn reread_with_second_voter(&self, links: &[Link]) -> Result<u64, KeepError> {
        let refusal = |reasons: String| {
            KeepError::Node(format!(
                "no second voter can read the archive, so the nodes may not share {} ({reasons})",
                self.files
            ))
        };
        let mut expired = 0;
        for chunk in links.chunks(LINKS_PER_CALL) {
            self.read_summary_or_rewind(&chunk[0]).await?;
            let second = match self.ask_voters(&chunk[0]).await? {
                SummarySurvey::NoOtherVoter => None,
                SummarySurvey::SeenBy(voter) => Some(voter),
                SummarySurvey::Unseen { reasons, .. } => return Err(refusal(reasons.join("; "))),
            };
            let ask_second = || async {
                let Some(voter) = &second else { return Ok(()) };
                match self.host.ask_voter(voter, chunk, true).await {
                    Ok(None) => Ok(()),
                    Ok(Some(defect)) => Err(refusal(format!("{voter}: {defect}"))),
                    Err(error) => Err(refusal(format!("{voter}: {error}"))),
                }
            };
            let (own, other) = join(self.reread(chunk), ask_second()).await;
            let (expired_here, has_repaired) = own?;
            expired += expired_here;
            match other {
                Err(_) if has_repaired => ask_second().await?,
                other => other?,
            }
        }
        Ok(expired)
    }

    /// Returns the number of expired entries, and whether a file was written again.
    async fn reread(&self, links: &[Link]) -> Result<(u64, bool), KeepError> {
        let mut expired = 0;
        let mut has_repaired = false;
        for link in links {
            let summary = self.read_summary_or_rewind(link).await?;
            match self.check_file(&summary).await {
                Ok(Clearance::Verified) => {}
                Ok(Clearance::Expired) => expired += link.entries.end - link.entries.start,
                Err(problem) => {
                    self.repair(&summary, problem).await?;
                    has_repaired = true;
                }
            }
        }
        Ok((expired, has_repaired))
    }

    /// Writes a file of entries again, unless the `problem` says nothing about the file.
    pub(super) async fn repair(
        &self,
        summary: &Summary,
        problem: KeepError,
    ) -> Result<(), KeepError> {
        let absence = match problem {
            KeepError::Absent { absence, .. } => Some(absence),
            KeepError::Defect { .. } => None,
            _ => return Err(problem),
        };
        let path = summary.file_path();
        let file = self.host.rebuild_file(summary.file.clone()).await?;
        let expiry = self.host.expiry();
        // The record comes first. After a crash in between, nobody would find the damage again.
        match absence {
            Some(Absence::Cold) => {}
            Some(it) if it.is_removed() && expiry.may_have_passed(summary.link.last_ms) => {
                self.record_renewal(&path, expiry.now_ms).await?;
            }
            _ => {
                let damage = format!("{problem}. The leader writes it again");
                self.record_damage(damage, |_| true).await?;
            }
        }
        self.files.write(&path, &file).await?;
        self.check_file(summary).await.map(drop)
    }

    /// Fails also after a rewind, because the caller's links are void then.
    pub(super) async fn read_summary_or_rewind(&self, link: &Link) -> Result<Summary, KeepError> {
        let loss = match self.read_summary(link).await {
            Err(loss) if loss.is_loss() => loss,
            read => return read,
        };
        // Otherwise a leader with a wrong location would fill it with the whole window.
        match self.ask_voters(link).await? {
            SummarySurvey::SeenBy(voter) => {
                return Err(KeepError::Node(format!(
                    "{voter} has another archive than this node has in {}, where {loss}",
                    self.files
                )));
            }
            SummarySurvey::Unseen { is_confirmed: false, .. } => return Err(loss),
            SummarySurvey::NoOtherVoter | SummarySurvey::Unseen { .. } => {}
        }
        let cursor = self.host.read_cursor()?;
        cursor.require_identity(self.files).await?;
        let mut damage = format!("{loss}. The leader writes the kept entries again");
        if let Some(last) = cursor.trimmed.last()
            && !self.files.has(&last.path()).await?
        {
            damage += &format!(
                ", but the files before entry {} seem lost too; copy them back",
                last.entries.end
            );
        }
        let rewind = |present: &mut Cursor| {
            present.rewind();
            present.state.identity == cursor.state.identity
        };
        self.record_damage(damage, rewind).await?;
        Err(loss)
    }

    async fn record_damage(
        &self,
        damage: String,
        edit: impl Fn(&mut Cursor) -> bool + Sync,
    ) -> Result<(), KeepError> {
        let now_ms = self.host.expiry().now_ms;
        let note = |cursor: &mut Cursor| {
            cursor.state.damage.clone_from(&damage);
            cursor.state.damage_ms = now_ms.max(cursor.state.damage_ms + 1);
            edit(cursor)
        };
        self.host.update_cursor(CursorChange::Damaged(damage.clone()), &note).await
    }

    /// One trim can renew thousands of files, so only the first in an hour gets an audit entry.
    async fn record_renewal(&self, path: &str, now_ms: u64) -> Result<(), KeepError> {
        if now_ms.abs_diff(self.host.read_cursor()?.state.renewed_ms) < HOUR_MS {
            return Ok(());
        }
        let note = |cursor: &mut Cursor| {
            cursor.state.renewed_ms = now_ms;
            true
        };
        self.host.update_cursor(CursorChange::Renewed(shorten(path)), &note).await
    }

    async fn read(&self, path: &str) -> Result<Stored, KeepError> {
        match read_packed(self.files, path).await {
            Err(_) if Bug::OutageTakenForLoss.is_active() => Ok(Err(Absence::Missing)),
            stored => Ok(stored?),
        }
    }

    async fn read_summary(&self, link: &Link) -> Result<Summary, KeepError> {
        let path = link.path();
        let stored = self.read(&path).await?.map_err(|it| KeepError::absent(&path, it))?;
        let link = link.clone();
        let opened = compute(self.files, move || Summary::open(&stored, &link)).await?;
        opened.map_err(|defect| KeepError::defect(&path, defect))
    }

    /// Verifies every entry, because the file will soon be the only copy.
    pub(super) async fn check_file(&self, summary: &Summary) -> Result<Clearance, KeepError> {
        for head in [&summary.file.header.start, &summary.file.end] {
            if self.host.hash_at(head.size).await? != head.hash {
                return Err(KeepError::Node(format!(
                    "{} in the archive are of another history",
                    summary.link
                )));
            }
        }
        let expiry = self.host.expiry();
        let has_expired = expiry.has_passed(summary.link.last_ms)
            && !Bug::ExpiredFileRenewed.is_active()
            || expiry.days.is_some() && Bug::YoungFileExpires.is_active();
        let path = summary.file_path();
        let stored = match self.read(&path).await? {
            Ok(stored) => stored,
            Err(it) if has_expired && (it.is_removed() || it == Absence::Cold) => {
                return Ok(Clearance::Expired);
            }
            Err(Absence::Cold) if Bug::UnreadFileTrimmed.is_active() => {
                return Ok(Clearance::Verified);
            }
            Err(absence) => return Err(KeepError::absent(&path, absence)),
        };
        match compute(self.files, move || FileFacts::verify(&stored)).await? {
            Ok(facts) if facts == summary.file => Ok(Clearance::Verified),
            found => Err(KeepError::defect(&path, found.err().unwrap_or(ArchiveDefect::Digest))),
        }
    }

    /// Prefers the fastest voter.
    async fn ask_voters(&self, link: &Link) -> Result<SummarySurvey, KeepError> {
        let mut calls = FuturesUnordered::new();
        for voter in self.host.other_voters()? {
            calls.push(async move {
                (self.host.ask_voter(&voter, std::slice::from_ref(link), false).await, voter)
            });
        }
        let mut reasons = Vec::new();
        let mut is_confirmed = false;
        while let Some((response, voter)) = calls.next().await {
            is_confirmed |= response.is_ok();
            match response {
                Ok(None) => return Ok(SummarySurvey::SeenBy(voter)),
                Ok(Some(defect)) => reasons.push(format!("{voter}: {defect}")),
                Err(error) => reasons.push(format!("{voter}: {error}")),
            }
        }
        reasons.sort_unstable();
        Ok(if reasons.is_empty() {
            SummarySurvey::NoOtherVoter
        } else {
            SummarySurvey::Unseen { reasons, is_confirmed }
        })
    }
}
