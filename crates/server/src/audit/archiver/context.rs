//! What the decisions of the archive need of this node.

use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, invalid, precondition, unavailable};
use conclave_archive::Expiry;
use conclave_archive::keep::{
    Archivist, Cursor, CursorChange, CursorEdit, Host, KeepError, LINKS_PER_CALL,
};
use conclave_audit::Hash;
use conclave_audit::action::AuditAction;
use conclave_audit::archive::{ARCHIVE_TARGET, FileFacts, Link, Summary};
use conclave_crypto::{Entropy, SystemEntropy, with_wiped_stack};
use conclave_proto::audit::ArchiveExtract;
use conclave_proto::peer::{CheckArchiveRequest, CheckArchiveResponse};
use conclave_seal::RaftId;
use conclave_store::Write;
use conclave_transport::call;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message;
use tracing::{error, info, warn};

use super::files::rebuild_file;
use crate::archive_location::ArchiveLocation;
use crate::audit::archive_files::NodeFiles;
use crate::audit::cursors::{LOG_RESOURCE, cursor_record};
use crate::audit::read::audit_hash_at;
use crate::audit::signer::AuditSigner;
use crate::execute::commit::{COMMIT_TIMEOUT, wait_applied};
use crate::execute::compute_pool::{ArchiveUser, archive_in_pool};
use crate::execute::system_events::{SystemEvent, commit_event_without_retry};
use crate::hosted::HostedDomain;
use crate::links::leader::is_open_leader;
use crate::node::Node;
use crate::peer::dialer::RequiredProof;

const SUMMARY_TIMEOUT: Duration = Duration::from_secs(20);
const FILE_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Clone)]
pub(super) struct Archiver {
    pub(super) node: Arc<Node>,
    pub(super) hosted: Arc<HostedDomain>,
    pub(super) location: Arc<ArchiveLocation>,
    /// The cause of this node's last failed write.
    pub(super) write_failure: Arc<Mutex<String>>,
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
        let files = archiver.open(false).await?;
        archiver.archivist(&files).check_for_leader(&links, request.with_entries).await
    };
    match check.await {
        Ok(defect) => Ok(CheckArchiveResponse { defect: defect.unwrap_or_default() }),
        Err(error) => {
            warn!(%error, "cannot check the audit archive for the leader");
            Err(unavailable(error.to_string()))
        }
    }
}

/// Gives this node's location a new identity, and returns it. It counts once the cursor has it.
pub(crate) async fn prepare_adoption(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
) -> Result<Vec<u8>, RequestError> {
    let archiver = Archiver::new(node, hosted).ok_or_else(|| {
        precondition(format!("the configuration of {} lacks audit.archive_to", hosted.name))
    })?;
    let add = async { archiver.archivist(&archiver.open(true).await?).add_identity().await };
    add.await.map_err(|error| precondition(error.to_string()))
}

/// The error for a step that has failed on this node.
pub(super) fn failed(error: impl Display) -> KeepError {
    KeepError::Node(error.to_string())
}

impl Archiver {
    /// `None` on a node without `audit.archive_to`.
    pub(super) fn new(node: &Arc<Node>, hosted: &Arc<HostedDomain>) -> Option<Self> {
        Some(Self {
            location: node.archive.clone()?,
            node: Arc::clone(node),
            hosted: Arc::clone(hosted),
            write_failure: Arc::default(),
        })
    }

    pub(super) async fn open(&self, creates: bool) -> Result<NodeFiles, KeepError> {
        Ok(NodeFiles::open(&self.location, creates, ArchiveUser::Archivist).await?)
    }

    pub(super) fn archivist<'a>(&'a self, files: &'a NodeFiles) -> Archivist<'a> {
        Archivist { host: self, files }
    }

    /// Words an error for a finding.
    pub(super) fn describe(&self, error: &KeepError) -> String {
        match error {
            KeepError::Defect { .. } | KeepError::Absent { .. } => {
                format!("in {}, {error}", self.location.settings.to)
            }
            _ => error.to_string(),
        }
    }

    /// Runs `work` on a thread of low priority.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce(&HostedDomain) -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        let hosted = Arc::clone(&self.hosted);
        archive_in_pool(ArchiveUser::Archivist, move || with_wiped_stack(|| work(&hosted))).await
    }

    /// The first index and the bytes of each segment of the window, oldest first.
    pub(super) fn window(&self) -> Result<Vec<(u64, u64)>, RequestError> {
        let start = self.hosted.audit_start()?.head.size;
        let mut segments = self.hosted.replica.audit_segment_sizes();
        segments.retain(|(first, _)| *first >= start);
        Ok(segments)
    }

    async fn commit(&self, event: &SystemEvent, edit: &CursorEdit<'_>) -> Result<(), RequestError> {
        let hosted = &self.hosted;
        loop {
            let (before, guards) = hosted.read_archive_cursor()?;
            let mut cursor = before.clone();
            let is_wanted = edit(&mut cursor);
            let trims = cursor.start != before.start;
            if !is_wanted || trims && !is_open_leader(hosted) {
                return Err(unavailable("the cursor of the archive has moved meanwhile"));
            }
            let record = cursor.to_record().encode_to_vec();
            let mut writes = vec![Write::put(cursor_record(ARCHIVE_TARGET), record)];
            writes.extend(trims.then(|| cursor.start.to_write()));
            match commit_event_without_retry(hosted, event, &writes, guards.clone()).await {
                Ok(revision) => {
                    let deadline = Instant::now() + COMMIT_TIMEOUT;
                    return wait_applied(hosted, revision.log_index.0, deadline).await;
                }
                Err(_) if hosted.read_archive_cursor()?.1 != guards => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// The audit entry for a change of the cursor.
    fn to_event(&self, change: &CursorChange) -> SystemEvent {
        let location = self.location.settings.to.to_string();
        let mut event = SystemEvent {
            action: AuditAction::ShipAudit.name(),
            resources: vec![format!("audit-target/{ARCHIVE_TARGET}")],
            ..SystemEvent::default()
        };
        match change {
            CursorChange::Written(link) => {
                let next = link.entries.end.to_string();
                event.parameters = vec![("next", next), ("summary", hex::encode(link.sha256))];
            }
            CursorChange::Adopted(identity) => {
                event.parameters = vec![("identity", hex::encode(identity)), ("archive", location)];
            }
            CursorChange::Damaged(damage) => event.refused.clone_from(damage),
            CursorChange::Renewed(path) => {
                event.refused = format!("{path} is expired or missing. The leader writes it again");
            }
            CursorChange::Trimmed { segments, first, start, expired } => {
                event.action = AuditAction::ArchiveAudit.name();
                event.resources = vec![LOG_RESOURCE.to_owned()];
                event.parameters = vec![
                    ("first", first.to_string()),
                    ("end", start.head.size.to_string()),
                    ("segments", format!("{}-{}", segments.start, segments.end - 1)),
                    ("root", hex::encode(start.head.root())),
                    ("archive", location),
                ];
                event.parameters.extend((*expired > 0).then(|| ("expired", expired.to_string())));
            }
        }
        event
    }

    fn log(&self, change: &CursorChange) {
        let location = &self.location.settings.to;
        match change {
            CursorChange::Written(_) | CursorChange::Adopted(_) => {}
            CursorChange::Damaged(damage) => {
                error!(%location, damage, "the audit archive is damaged; check the storage");
            }
            CursorChange::Renewed(path) => {
                warn!(%location, path, "writing an old file of the audit archive again; if a rule has expired it, set audit.archive_expires_days");
            }
            CursorChange::Trimmed { first, start, expired, .. } => {
                info!(
                    first,
                    end = start.head.size,
                    expired,
                    "trimmed the audit log; the archive has these entries, unless they have expired"
                );
            }
        }
    }
}

impl Host for Archiver {
    fn expiry(&self) -> Expiry {
        let now_ms = self.hosted.replica.view().state().time().0;
        Expiry { days: self.location.settings.expires_days, now_ms }
    }

    fn read_cursor(&self) -> Result<Cursor, KeepError> {
        Ok(self.hosted.read_archive_cursor().map_err(failed)?.0)
    }

    fn update_cursor<'a>(
        &'a self,
        change: CursorChange,
        edit: &'a CursorEdit<'a>,
    ) -> BoxFuture<'a, Result<(), KeepError>> {
        Box::pin(async move {
            self.commit(&self.to_event(&change), edit).await.map_err(failed)?;
            self.log(&change);
            Ok(())
        })
    }

    fn hash_at(&self, size: u64) -> BoxFuture<'_, Result<Hash, KeepError>> {
        Box::pin(async move {
            let hash = audit_hash_at(&self.hosted, size).await.map_err(failed)?;
            hash.try_into().map_err(|_| failed("a hash of the audit log is malformed"))
        })
    }

    fn rebuild_file(&self, facts: FileFacts) -> BoxFuture<'_, Result<Vec<u8>, KeepError>> {
        let rebuilding = self.compute(move |hosted| rebuild_file(hosted, &facts));
        Box::pin(async { rebuilding.await.flatten().map_err(failed) })
    }

    fn sign_summary(
        &self,
        earlier: Vec<Link>,
        file: FileFacts,
        extract: ArchiveExtract,
    ) -> BoxFuture<'_, Result<(Link, Vec<u8>), KeepError>> {
        let days = self.location.settings.expires_days;
        let signing = self.compute(move |hosted| {
            let encode =
                |key: &_| Summary::encode(&hosted.name, &earlier, &file, extract, days, key);
            AuditSigner::current(hosted)?.sign(hosted, encode)
        });
        Box::pin(async { signing.await.flatten().map_err(failed) })
    }

    fn other_voters(&self) -> Result<Vec<String>, KeepError> {
        let roster = self.hosted.roster().map_err(failed)?;
        let others = roster.voters().iter().filter(|it| it.raft_id != self.hosted.raft_id().0);
        Ok(others.map(|voter| voter.name.clone()).collect())
    }

    fn ask_voter<'a>(
        &'a self,
        name: &'a str,
        links: &'a [Link],
        with_entries: bool,
    ) -> BoxFuture<'a, Result<Option<String>, KeepError>> {
        let asking = async move {
            let roster = self.hosted.roster()?;
            let voter = roster.voters().iter().find(|voter| voter.name == name);
            let voter = voter.ok_or_else(|| unavailable("it is no voter any more"))?;
            let to = Some((self.hosted.domain_id(), RaftId(voter.raft_id)));
            let mut client = self.node.dialer.client(name, &voter.peer, to, RequiredProof::Open)?;
            let limit =
                if with_entries { FILE_TIMEOUT * links.len() as u32 } else { SUMMARY_TIMEOUT };
            let request = CheckArchiveRequest { links: Link::encode_all(links), with_entries };
            let defect = call(limit, client.check_archive(request)).await?.defect;
            Ok::<_, RequestError>(Some(defect).filter(|defect| !defect.is_empty()))
        };
        Box::pin(async { asking.await.map_err(|error| KeepError::Node(error.message)) })
    }

    fn new_identity(&self) -> Vec<u8> {
        let mut identity = vec![0; 16];
        SystemEntropy.fill(&mut identity);
        identity
    }
}
