//! What the loops of the archive share: its location, its cursor, and their errors.

use std::sync::Arc;
use std::time::Instant;

use conclave_api::error::{RequestError, internal, unavailable};
use conclave_audit::Head;
use conclave_audit::action::AuditAction;
use conclave_audit::archive::{ARCHIVE_TARGET, ArchiveDefect, Link};
use conclave_backup::{ArchiveStore, BackupError, Location, archive_neighbour};
use conclave_crypto::with_wiped_stack;
use conclave_proto::audit::{ArchiveState, AuditCursor};
use conclave_store::{AuditStart, ReadError, View, Write};
use parking_lot::Mutex;
use prost::Message;

use crate::audit::cursors::{cursor_record, read_cursor};
use crate::audit::shipping::mount_guard::MountGuard;
use crate::config::audit_archive::ArchiveSettings;
use crate::execute::commit::{COMMIT_TIMEOUT, wait_applied};
use crate::execute::compute_pool::archive_in_pool;
use crate::execute::system_events::{SystemEvent, commit_event_without_retry};
use crate::hosted::HostedDomain;
use crate::hosted::records::Guards;
use crate::node::Node;

#[derive(Clone)]
pub(super) struct Archiver {
    pub(super) node: Arc<Node>,
    pub(super) hosted: Arc<HostedDomain>,
    pub(super) settings: ArchiveSettings,
    /// The cause of this node's last failed write.
    pub(super) write_failure: Arc<Mutex<String>>,
    mount: Arc<MountGuard>,
    /// A bucket keeps its connections. A directory is opened anew, because a mount may come or go.
    bucket: Arc<Mutex<Option<Arc<ArchiveStore>>>>,
}

/// The archive's cursor and the start of the window, from one state of the records.
#[derive(Clone)]
pub(super) struct ArchiveCursor {
    pub(super) start: AuditStart,
    /// The chain before the next file.
    pub(super) head: Head,
    /// The newest summaries, oldest first.
    pub(super) links: Vec<Link>,
    /// The last summaries before the window.
    pub(super) trimmed: Vec<Link>,
    /// Without its links.
    pub(super) state: ArchiveState,
    guards: Guards,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ArchiveError {
    #[error(transparent)]
    Store(#[from] BackupError),
    #[error(transparent)]
    Node(#[from] RequestError),
    #[error("{path} {defect}")]
    Defect { path: String, defect: ArchiveDefect },
}

impl ArchiveError {
    pub(super) fn because(reason: impl Into<String>) -> Self {
        unavailable(reason.into()).into()
    }

    /// Leaves the hashes out of the path, because a finding has little room.
    pub(super) fn defect(path: &str, defect: ArchiveDefect) -> Self {
        let (folder, name) = path.rsplit_once('/').unwrap_or_default();
        let range = Vec::from_iter(name.split('-').take(2)).join("-");
        Self::Defect { path: format!("{folder}/{range}-*"), defect }
    }
}

impl From<ReadError> for ArchiveError {
    fn from(error: ReadError) -> Self {
        Self::Node(error.into())
    }
}

impl ArchiveCursor {
    /// The summary by which a node recognizes the archive.
    pub(super) fn newest(&self) -> Option<&Link> {
        self.links.last().filter(|_| !self.state.is_rewound)
    }

    fn to_write(&self) -> Write {
        let state = ArchiveState {
            links: Link::encode_all(&self.links),
            trimmed: Link::encode_all(&self.trimmed),
            ..self.state.clone()
        };
        let cursor = AuditCursor {
            target: ARCHIVE_TARGET.to_owned(),
            next: self.head.size,
            hash: self.head.hash.to_vec(),
            frontier: self.head.frontier().iter().map(|node| node.to_vec()).collect(),
            archive: Some(state),
            ..AuditCursor::default()
        };
        Write::put(cursor_record(ARCHIVE_TARGET), cursor.encode_to_vec())
    }
}

impl Archiver {
    /// `None` on a node without `audit.archive_to`.
    pub(super) fn new(node: &Arc<Node>, hosted: &Arc<HostedDomain>) -> Option<Self> {
        Some(Self {
            settings: node.config.audit.archive.clone()?,
            node: Arc::clone(node),
            hosted: Arc::clone(hosted),
            write_failure: Arc::default(),
            mount: Arc::default(),
            bucket: Arc::default(),
        })
    }

    pub(super) async fn open(&self, creates: bool) -> Result<Arc<ArchiveStore>, ArchiveError> {
        let location = &self.settings.to;
        if let Location::Folder(_) = location {
            self.check_mount().await?;
            return Ok(Arc::new(ArchiveStore::connect(location, creates).await?));
        }
        if let Some(bucket) = self.bucket.lock().clone() {
            return Ok(bucket);
        }
        let bucket = Arc::new(ArchiveStore::connect(location, false).await?);
        Ok(Arc::clone(self.bucket.lock().insert(bucket)))
    }

    /// Fails if a directory is no longer on the mount where this process has seen it.
    pub(super) async fn check_mount(&self) -> Result<(), RequestError> {
        let location @ Location::Folder(path) = &self.settings.to else { return Ok(()) };
        let mount = Arc::clone(&self.mount);
        let dir = path.clone();
        let checked = archive_neighbour(path).call(move || mount.check(&dir)).await;
        let checked = checked.map_err(std::io::Error::from).flatten();
        checked.map_err(|error| unavailable(format!("cannot open {location}: {error}")))
    }

    /// Like [`Self::open`], but fails for a location that lacks the cursor's newest summary.
    pub(super) async fn open_at(
        &self,
        cursor: &ArchiveCursor,
    ) -> Result<Arc<ArchiveStore>, ArchiveError> {
        let store = self.open(cursor.state.audit_key.is_empty()).await?;
        match cursor.newest().map(Link::path) {
            Some(path) if !store.has(&path).await? => {
                Err(ArchiveError::defect(&path, ArchiveDefect::Missing))
            }
            _ => Ok(store),
        }
    }

    /// Words an error for a finding, which every client can read. After a failure of the bucket,
    /// the next call also loads the trusted certificates again.
    pub(super) fn note_failure(&self, error: &ArchiveError) -> String {
        match (error, &self.settings.to) {
            // A store may quote the signed request in its error.
            (
                ArchiveError::Store(BackupError::Storage { verb, .. }),
                bucket @ Location::S3 { .. },
            ) => {
                self.bucket.lock().take();
                format!("cannot {verb} {bucket}; the log of {} has the reason", self.hosted.name)
            }
            (ArchiveError::Defect { .. }, location) => format!("in {location}, {error}"),
            _ => error.to_string(),
        }
    }

    pub(super) fn read_cursor(&self) -> Result<ArchiveCursor, RequestError> {
        let id = cursor_record(ARCHIVE_TARGET);
        let view = self.hosted.replica.view();
        let start = view.audit_start()?;
        let cursor = read_cursor(&view, &id)?.unwrap_or_default();
        let unreadable = || internal("the cursor of the audit archive is unreadable");
        let mut state = cursor.archive.unwrap_or_default();
        let parse =
            |links: &mut Vec<_>| Link::parse_all(&std::mem::take(links)).map_err(|_| unreadable());
        // A recovery may have given up entries that the archive lacks. Readers then name the gap.
        let head = match cursor.next > start.head.size {
            true => Head::from_parts(cursor.next, &cursor.hash, &cursor.frontier)
                .map_err(|_| unreadable())?,
            false => start.head.clone(),
        };
        let guards = [id, AuditStart::RECORD].map(|id| (id, view.guard(&id))).into();
        Ok(ArchiveCursor {
            start,
            head,
            links: parse(&mut state.links)?,
            trimmed: parse(&mut state.trimmed)?,
            state,
            guards,
        })
    }

    /// Commits what `edit` makes of the present cursor. `edit` returns false if another loop or
    /// leader has made it pointless, and runs again after a conflict.
    pub(super) async fn update_cursor(
        &self,
        event: &SystemEvent,
        edit: impl Fn(&mut ArchiveCursor) -> bool,
    ) -> Result<(), RequestError> {
        loop {
            let before = self.read_cursor()?;
            let mut cursor = before.clone();
            if !edit(&mut cursor) {
                return Err(unavailable("the cursor of the archive has moved meanwhile"));
            }
            let mut writes = vec![cursor.to_write()];
            writes.extend((cursor.start != before.start).then(|| cursor.start.to_write()));
            match commit_event_without_retry(&self.hosted, event, &writes, cursor.guards).await {
                Ok(revision) => {
                    return wait_applied(
                        &self.hosted,
                        revision.log_index.0,
                        Instant::now() + COMMIT_TIMEOUT,
                    )
                    .await;
                }
                Err(_) if self.read_cursor()?.guards != before.guards => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Runs `work` on a thread of low priority.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce(&HostedDomain) -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        let hosted = Arc::clone(&self.hosted);
        archive_in_pool(self.hosted.accounts.holder(ARCHIVE_TARGET), move || {
            with_wiped_stack(|| work(&hosted))
        })
        .await
    }

    /// The first index and the bytes of each segment of the window, oldest first.
    pub(super) fn window(&self) -> Result<Vec<(u64, u64)>, RequestError> {
        let start = self.hosted.audit_start()?.head.size;
        let mut segments = self.hosted.replica.audit_segment_sizes();
        segments.retain(|(first, _)| *first >= start);
        Ok(segments)
    }
}

/// The entry for a move of the cursor.
pub(super) fn cursor_event(parameters: Vec<(&'static str, String)>) -> SystemEvent {
    let resources = vec![format!("audit-target/{ARCHIVE_TARGET}")];
    SystemEvent {
        action: AuditAction::ShipAudit.name(),
        resources,
        parameters,
        ..SystemEvent::default()
    }
}
