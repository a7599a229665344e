//! Backups of a domain, in a folder or in an S3-compatible store.
//!
//! A *backup* is a snapshot of all records at one Raft log index, the audit log up to the same
//! index, and a signed *manifest* that names both. The data is encrypted as on a node's disk, so
//! this crate needs no secret. A *repository* holds the backups of one domain:
//!
//! ```text
//! backups/<id>.manifest            written last, after everything else was read back
//! snapshots/<sha256>.snap
//! audit/<number>-<chain hash>.seg  a segment of the audit log; backups share full segments
//! keys/<log index>-<sha256>.keys   an object of the key journal: newer changes
//! identity/<id>                    marks a repository that nodes write to
//! ```
//!
//! The repository is not trusted. A node signs the manifest with the domain's identity key, and
//! the manifest has a hash of every other object.
//!
//! - `manifest`: signs, parses and authenticates manifests.
//! - `repository`: opens a location, and finds manifests. `storage`, `local` and `s3` do the I/O.
//! - `neighbours`: keeps a hanging directory or file away from the threads that serve requests.
//! - `identity`: tells the repository from an empty mount point.
//! - `reveal`: lets a restore or a verification see what a node never counts, such as hidden objects.
//! - `root`: the second prefix under which a bucket can have older backups.
//! - `verify`: checks a backup against its manifest. `download` copies it for a restore.
//! - `catalog`: tells the *history* of each backup. Each recovery, restore or promotion begins a
//!   history, and the old group may go on writing backups of its own.
//! - `create` and `retention`: add and remove backups. `shared_segments` decides what they reread.
//! - `journal`: writes and reads the changes that are newer than a backup.
//! - `survey`: finds the oldest state in a repository, for the erasure of keys.
//! - `archive`: the same storage under another location, for the audit archive.
//!
//! Backups need Linux. On macOS and Windows, the crate only reads an audit archive.

#![cfg_attr(
    not(target_os = "linux"),
    expect(dead_code, reason = "backups use the rest of the storage")
)]

mod archive;
#[cfg(target_os = "linux")]
mod catalog;
#[cfg(target_os = "linux")]
mod create;
#[cfg(target_os = "linux")]
mod download;
mod error;
#[cfg(target_os = "linux")]
mod identity;
#[cfg(target_os = "linux")]
mod journal;
#[cfg(target_os = "linux")]
mod local;
mod location;
#[cfg(target_os = "linux")]
mod manifest;
mod neighbours;
#[cfg(not(target_os = "linux"))]
mod read_only;
#[cfg(target_os = "linux")]
mod repository;
#[cfg(target_os = "linux")]
mod retention;
#[cfg(target_os = "linux")]
mod reveal;
mod root;
#[cfg(feature = "s3")]
mod s3;
#[cfg(target_os = "linux")]
mod scratch;
#[cfg(target_os = "linux")]
mod shared_segments;
mod storage;
#[cfg(target_os = "linux")]
mod survey;
#[cfg(target_os = "linux")]
mod verify;

pub use archive::ArchiveStore;
#[cfg(target_os = "linux")]
pub use catalog::{Catalog, ListedBackup};
#[cfg(target_os = "linux")]
pub use create::{BackupSource, CreatedBackup};
#[cfg(target_os = "linux")]
pub use download::AuditLoss;
pub use error::{BackupError, Defect};
#[cfg(target_os = "linux")]
pub use identity::identity_object;
#[cfg(target_os = "linux")]
pub use journal::{
    CHANGES_FORMAT, Chain, ChangeSpan, Damage, EncodedObject, HiddenUse, JOURNAL_FORMAT, Journal,
    JournalCoverage, JournalFault, JournalObject, JournalProblem, JournalStart, OBJECT_BYTES_MAX,
    ObjectName, Scrubbed, read_restores, write_restores,
};
pub use location::Location;
#[cfg(target_os = "linux")]
pub use manifest::{FORMAT, Manifest, Segment, SignedManifest, backup_id, encode_manifest};
pub use neighbours::{archive_neighbour, directory_neighbour};
#[cfg(target_os = "linux")]
pub use repository::Repository;
#[cfg(target_os = "linux")]
pub use retention::{BackupFacts, Fate, Keep, Pruned, Question, Retention};
#[cfg(feature = "s3")]
pub use s3::xml as s3_xml;
#[cfg(target_os = "linux")]
pub use shared_segments::SharedSegments;
#[cfg(target_os = "linux")]
pub use survey::{RepositorySurvey, SurveyedDomain};
#[cfg(target_os = "linux")]
pub use verify::{DownloadedBackup, VerifiedSegments, read_segment};
