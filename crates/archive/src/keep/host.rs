//! What the leader's procedures need of their node.

use std::ops::Range;

use conclave_audit::Hash;
use conclave_audit::archive::{ArchiveDefect, FileFacts, Link};
use conclave_proto::audit::ArchiveExtract;
use conclave_store::AuditStart;
use futures::future::BoxFuture;

use super::cursor::Cursor;
use crate::expiry::Expiry;
use crate::files::{Absence, ArchiveFiles, Outage};

/// A node, with its location of the archive.
#[derive(Clone, Copy)]
pub struct Archivist<'a> {
    /// Has the records and the log.
    pub host: &'a dyn Host,
    /// Stays the same location, even if a mount comes or goes.
    pub files: &'a dyn ArchiveFiles,
}

/// An open node.
pub trait Host: Sync {
    /// This node's setting, and the cluster time.
    fn expiry(&self) -> Expiry;

    /// The cursor, as applied here.
    fn read_cursor(&self) -> Result<Cursor, KeepError>;

    /// Commits what `edit` makes of the present cursor, with an audit entry for `change`.
    fn update_cursor<'a>(
        &'a self,
        change: CursorChange,
        edit: &'a CursorEdit<'a>,
    ) -> BoxFuture<'a, Result<(), KeepError>>;

    /// The chain hash after `size` entries.
    fn hash_at(&self, size: u64) -> BoxFuture<'_, Result<Hash, KeepError>>;

    /// Builds the compressed file with these facts from the node's own log.
    fn rebuild_file(&self, facts: FileFacts) -> BoxFuture<'_, Result<Vec<u8>, KeepError>>;

    /// Returns the link, and the compressed summary.
    fn sign_summary(
        &self,
        earlier: Vec<Link>,
        file: FileFacts,
        extract: ArchiveExtract,
    ) -> BoxFuture<'_, Result<(Link, Vec<u8>), KeepError>>;

    /// The names of the voters, except this node.
    fn other_voters(&self) -> Result<Vec<String>, KeepError>;

    /// Lets `voter` run [`Archivist::check_for_leader`].
    fn ask_voter<'a>(
        &'a self,
        voter: &'a str,
        links: &'a [Link],
        with_entries: bool,
    ) -> BoxFuture<'a, Result<Option<String>, KeepError>>;

    /// Random bytes.
    fn new_identity(&self) -> Vec<u8>;
}

/// Returns false if another loop or leader has made the edit pointless. Runs again after a conflict.
pub type CursorEdit<'a> = dyn Fn(&mut Cursor) -> bool + Sync + 'a;

/// The reason for an update of the cursor.
#[derive(Clone, Debug)]
pub enum CursorChange {
    /// The archive has a further summary.
    Written(Link),
    /// The location has got this identity.
    Adopted(Vec<u8>),
    /// A file was missing or damaged, as the text says.
    Damaged(String),
    /// The leader has written the file with this path again, although it may have expired on purpose.
    Renewed(String),
    /// Segments leave the nodes.
    Trimmed {
        /// Their numbers.
        segments: Range<u64>,
        /// The first of their entries.
        first: u64,
        /// The oldest entry that stays.
        start: AuditStart,
        /// How many of their entries have expired in the archive.
        expired: u64,
    },
}

/// Why a procedure has stopped. It starts again later.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum KeepError {
    #[error(transparent)]
    Outage(#[from] Outage),
    #[error("{path} {defect}")]
    Defect { path: String, defect: ArchiveDefect },
    #[error("{path} {absence}")]
    Absent { path: String, absence: Absence },
    #[error(
        "{location} is not the archive, because it lacks {lacks}; mount the archive, or run `conclave audit archive --adopt-location`"
    )]
    OtherLocation { location: String, lacks: String },
    #[error("{0}")]
    Node(String),
}

impl KeepError {
    pub(super) fn defect(path: &str, defect: ArchiveDefect) -> Self {
        Self::Defect { path: shorten(path), defect }
    }

    pub(super) fn absent(path: &str, absence: Absence) -> Self {
        Self::Absent { path: shorten(path), absence }
    }

    /// Whether the location has answered, and the file is gone or damaged.
    pub(super) fn is_loss(&self) -> bool {
        match self {
            Self::Defect { .. } => true,
            Self::Absent { absence, .. } => absence.is_removed(),
            Self::Outage(_) | Self::OtherLocation { .. } | Self::Node(_) => false,
        }
    }
}

/// Leaves the hashes out of a path, because a finding has little room.
pub(super) fn shorten(path: &str) -> String {
    let (folder, name) = path.rsplit_once('/').unwrap_or_default();
    format!("{folder}/{}-*", Vec::from_iter(name.split('-').take(2)).join("-"))
}
