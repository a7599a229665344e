//! Builds, receives, installs and loads the snapshots on this node's disk.
//!
//! The audit log is a hash chain in its own files (*segments*). A snapshot contains only the size
//! and the last hash of the chain, so the entries up to there must be durable before the snapshot
//! is. For a received snapshot, the node first fetches the missing entries, or only the newest
//! segment. The name of the snapshot then refers to a list of the log's *gaps*.
//!
//! The order is: sync the audit segments, sync the snapshot file, rename the file, sync the
//! directory. Only then may openraft purge the log.

mod build;
mod error;
mod file;
mod gaps;
mod install;
#[cfg(test)]
mod rewrite_tests;
mod staging;
mod store;
#[cfg(test)]
mod tests;

pub use self::error::SnapshotError;
pub use self::file::SnapshotFileError;

pub(crate) use self::build::SnapshotBuilder;
pub(crate) use self::file::{SnapshotReader, parse_header};
pub(crate) use self::gaps::add_gap;
pub(crate) use self::install::ReceivedSnapshot;
pub(crate) use self::staging::StagedEntries;
pub(crate) use self::store::{
    CheckedSnapshot, SNAPSHOT_BYTES_MAX, Snapshot, SnapshotData, SnapshotStore, index_of,
};
