//! Compares files of the archive with this node's own chain, and repairs them.
//!
//! A file of entries is written again from its summary. A lost summary breaks the links, so the
//! leader *rewinds* the cursor to the start of the window, and writes new summaries.

use std::sync::Arc;
use std::time::Duration;

use conclave_api::error::{RequestError, invalid, unavailable};
use conclave_audit::archive::{
    ArchiveDefect, FileFacts, LINKS_CARRIED_OVER, Link, LinkWalk, Summary,
};
use conclave_backup::ArchiveStore;
use conclave_proto::peer::{CheckArchiveRequest, CheckArchiveResponse};
use conclave_proto::record::Member;
use conclave_seal::RaftId;
use conclave_transport::call;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tracing::{error, warn};

use super::context::{ArchiveCursor, ArchiveError, Archiver, cursor_event};
use super::write::rebuild_file;
use crate::audit::read::audit_hash_at;
use crate::execute::system_events::SystemEvent;
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::peer::dialer::RequiredProof;

const LINKS_PER_CALL: usize = 16;
const SUMMARY_TIMEOUT: Duration = Duration::from_secs(20);
const FILE_TIMEOUT: Duration = Duration::from_secs(90);

/// What the other voters see of a summary.
enum SummarySurvey {
    NoOtherVoter,
    SeenBy(Box<Member>),
    /// With the answer of each voter. `is_confirmed`: at least one location works, and lacks it.
    Unseen {
        reasons: Vec<String>,
        is_confirmed: bool,
    },
}

/// A voter's part in the leader's check.
pub(crate) async fn check_for_leader(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    request: &CheckArchiveRequest,
) -> Result<CheckArchiveResponse, RequestError> {
    let links = Link::parse_all(&request.links).ok().filter(|links| links.len() <= LINKS_PER_CALL);
    let links = links.ok_or_else(|| invalid("the links are malformed"))?;
    let archiver = Archiver::new(node, hosted)
        .ok_or_else(|| unavailable("its configuration lacks audit.archive_to"))?;
    let check = async {
        let store = archiver.open(false).await?;
        for link in &links {
            let summary = archiver.read_summary(&store, link).await?;
            if request.with_entries {
                archiver.check_file(&store, &summary).await?;
            }
        }
        Ok(())
    };
    match check.await {
        Ok(()) => Ok(CheckArchiveResponse::default()),
        Err(defect @ ArchiveError::Defect { .. }) => {
            Ok(CheckArchiveResponse { defect: defect.to_string() })
        }
        Err(error) => {
            warn!(%error, "cannot check the audit archive for the leader");
            Err(unavailable(archiver.note_failure(&error)))
        }
    }
}

impl Archiver {
    /// The links from just before the window on, oldest first.
    pub(super) async fn read_links(
        &self,
        store: &ArchiveStore,
        cursor: &ArchiveCursor,
    ) -> Result<Vec<Link>, ArchiveError> {
        let mut walk = LinkWalk::new(cursor.links.clone());
        while let Some(link) = walk.next_link(cursor.start.head.size, 0) {
            walk.take(&self.read_summary_or_rewind(store, &link).await?.earlier);
        }
        Ok(walk.finish())
    }

    /// Succeeds if this node and a second voter have just verified the files of all `links`.
    pub(super) async fn reread_with_second_voter(
        &self,
        store: &ArchiveStore,
        links: &[Link],
    ) -> Result<(), ArchiveError> {
        let refusal = |reasons: String| {
            ArchiveError::because(format!(
                "no second voter can read the archive, so the nodes may not share {} ({reasons})",
                self.settings.to
            ))
        };
        for chunk in links.chunks(LINKS_PER_CALL) {
            self.read_summary_or_rewind(store, &chunk[0]).await?;
            let second = match self.ask_voters(&chunk[0]).await? {
                SummarySurvey::NoOtherVoter => None,
                SummarySurvey::SeenBy(voter) => Some(voter),
                SummarySurvey::Unseen { reasons, .. } => return Err(refusal(reasons.join("; "))),
            };
            let own = async {
                for link in chunk {
                    self.check_and_repair(store, &self.read_summary_or_rewind(store, link).await?)
                        .await?;
                }
                Ok::<_, ArchiveError>(())
            };
            let other = async {
                let Some(voter) = &second else { return Ok(()) };
                match self.ask_voter(voter, chunk, true).await {
                    Ok(defect) if defect.is_empty() => Ok(()),
                    Ok(reason) | Err(RequestError { message: reason, .. }) => {
                        Err(refusal(format!("{}: {reason}", voter.name)))
                    }
                }
            };
            let (own, other) = tokio::join!(own, other);
            own.and(other)?;
        }
        Ok(())
    }

    pub(super) async fn check_and_repair(
        &self,
        store: &ArchiveStore,
        summary: &Summary,
    ) -> Result<(), ArchiveError> {
        let defect = match self.check_file(store, summary).await {
            Err(defect @ ArchiveError::Defect { .. }) => defect,
            checked => return checked,
        };
        let facts = summary.file.clone();
        let file = self.compute(move |hosted| rebuild_file(hosted, &facts)).await??;
        store.write(&summary.file_path(), &file).await?;
        self.check_file(store, summary).await?;
        self.record_damage(format!("{defect}. The leader has written it again"), |_| {}).await
    }

    /// Fails also after a rewind, because the caller's links are void then.
    pub(super) async fn read_summary_or_rewind(
        &self,
        store: &ArchiveStore,
        link: &Link,
    ) -> Result<Summary, ArchiveError> {
        let defect = match self.read_summary(store, link).await {
            Err(defect @ ArchiveError::Defect { .. }) => defect,
            read => return read,
        };
        // Otherwise a leader with a wrong location would fill it with the whole window.
        match self.ask_voters(link).await? {
            SummarySurvey::SeenBy(voter) => {
                let (name, location) = (&voter.name, &self.settings.to);
                return Err(ArchiveError::because(format!(
                    "{name} has another archive than this node has in {location}, where {defect}"
                )));
            }
            SummarySurvey::Unseen { is_confirmed: false, .. } => return Err(defect),
            SummarySurvey::NoOtherVoter | SummarySurvey::Unseen { .. } => {}
        }
        let mut damage = format!("{defect}. The leader writes the kept entries again");
        if let Some(last) = self.read_cursor()?.trimmed.last()
            && !store.has(&last.path()).await?
        {
            damage += &format!(
                ", but the files before entry {} seem lost too; copy them back",
                last.entries.end
            );
        }
        let rewind = |cursor: &mut ArchiveCursor| {
            // `conclave audit archive` moves the start without noting the links before it.
            cursor.trimmed =
                last_links_before(&cursor.trimmed, &cursor.links, cursor.start.head.size);
            cursor.links.clone_from(&cursor.trimmed);
            cursor.head = cursor.start.head.clone();
            cursor.state.is_rewound = true;
        };
        self.record_damage(damage, rewind).await?;
        Err(defect)
    }

    async fn record_damage(
        &self,
        damage: String,
        edit: impl Fn(&mut ArchiveCursor),
    ) -> Result<(), ArchiveError> {
        error!(location = %self.settings.to, damage, "the audit archive is damaged; check the storage");
        let event = SystemEvent { refused: damage.clone(), ..cursor_event(Vec::new()) };
        let note = |cursor: &mut ArchiveCursor| {
            cursor.state.damage.clone_from(&damage);
            cursor.state.damage_ms = self.hosted.best_time_ms().max(cursor.state.damage_ms + 1);
            edit(cursor);
            true
        };
        Ok(self.update_cursor(&event, note).await?)
    }

    async fn read_summary(
        &self,
        store: &ArchiveStore,
        link: &Link,
    ) -> Result<Summary, ArchiveError> {
        let path = link.path();
        let stored = store.read(&path).await?;
        let link = link.clone();
        let opened =
            self.compute(move |_| Summary::open(&stored.ok_or(ArchiveDefect::Missing)?, &link));
        opened.await?.map_err(|defect| ArchiveError::defect(&path, defect))
    }

    /// Verifies every entry, because the file will soon be the only copy.
    async fn check_file(
        &self,
        store: &ArchiveStore,
        summary: &Summary,
    ) -> Result<(), ArchiveError> {
        let path = summary.file_path();
        for head in [&summary.file.header.start, &summary.file.end] {
            if audit_hash_at(&self.hosted, head.size).await? != head.hash {
                return Err(ArchiveError::because(format!(
                    "{} in the archive are of another history",
                    summary.link
                )));
            }
        }
        let stored = store.read(&path).await?;
        match self
            .compute(move |_| FileFacts::verify(&stored.ok_or(ArchiveDefect::Missing)?))
            .await?
        {
            Ok(facts) if facts == summary.file => Ok(()),
            found => Err(ArchiveError::defect(&path, found.err().unwrap_or(ArchiveDefect::Digest))),
        }
    }

    /// Prefers the fastest voter.
    async fn ask_voters(&self, link: &Link) -> Result<SummarySurvey, RequestError> {
        let mut calls = FuturesUnordered::new();
        for voter in self.hosted.roster()?.voters().to_vec() {
            if voter.raft_id != self.hosted.raft_id().0 {
                calls.push(async move {
                    (self.ask_voter(&voter, std::slice::from_ref(link), false).await, voter)
                });
            }
        }
        let mut reasons = Vec::new();
        let mut is_confirmed = false;
        while let Some((response, voter)) = calls.next().await {
            is_confirmed |= response.is_ok();
            match response {
                Ok(defect) if defect.is_empty() => {
                    return Ok(SummarySurvey::SeenBy(Box::new(voter)));
                }
                Ok(reason) | Err(RequestError { message: reason, .. }) => {
                    reasons.push(format!("{}: {reason}", voter.name))
                }
            }
        }
        reasons.sort_unstable();
        Ok(if reasons.is_empty() {
            SummarySurvey::NoOtherVoter
        } else {
            SummarySurvey::Unseen { reasons, is_confirmed }
        })
    }

    /// Returns the defect that the voter has found, or an empty text.
    async fn ask_voter(
        &self,
        voter: &Member,
        links: &[Link],
        with_entries: bool,
    ) -> Result<String, RequestError> {
        let to = Some((self.hosted.domain_id(), RaftId(voter.raft_id)));
        let mut client =
            self.node.dialer.client(&voter.name, &voter.peer, to, RequiredProof::Open)?;
        let limit = if with_entries { FILE_TIMEOUT * links.len() as u32 } else { SUMMARY_TIMEOUT };
        let request = CheckArchiveRequest { links: Link::encode_all(links), with_entries };
        Ok(call(limit, client.check_archive(request)).await?.defect)
    }
}

/// The last few links before the entry `end`, from two lists that may overlap.
pub(super) fn last_links_before(older: &[Link], newer: &[Link], end: u64) -> Vec<Link> {
    let mut links = Vec::<Link>::new();
    for link in older.iter().chain(newer).filter(|link| link.entries.end <= end) {
        match links.last().map(|last| last.entries.end) {
            Some(reached) if link.entries.start < reached => continue,
            // A reader finds the links in between through the summary of this one.
            Some(reached) if link.entries.start > reached => links.clear(),
            _ => {}
        }
        links.push(link.clone());
    }
    links.split_off(links.len().saturating_sub(LINKS_CARRIED_OVER))
}
