//! Builds, receives, installs and loads the snapshots on this node's disk.
//!
//! Durability depends on this order: sync the audit segments, sync the snapshot file, rename the
//! file, sync the directory. Only then may openraft purge the log. A snapshot names the end of its
//! audit chain, so the missing chain entries are fetched and synced before a received snapshot
//! becomes current.

mod build;
mod error;
mod file;
mod install;
mod staging;
mod store;
#[cfg(test)]
mod tests;

pub use self::error::SnapshotError;
pub use self::file::SnapshotFileError;

pub(crate) use self::build::SnapshotBuilder;
pub(crate) use self::file::SnapshotReader;
pub(crate) use self::install::ReceivedSnapshot;
pub(crate) use self::staging::{EntryStager, StagedEntries};
pub(crate) use self::store::{
    CheckedSnapshot, SNAPSHOT_BYTES_MAX, Snapshot, SnapshotData, SnapshotStore, index_of,
};
