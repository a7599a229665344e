//! The audit log on this node's disk: a hash chain of *chain entries*, in append-only files called
//! *segments*.
//!
//! Apply appends chain entries without an fsync. A thread syncs each full segment, and all segments
//! are durable before a snapshot refers to them. After a crash, only the entries up to the last
//! durable snapshot count: `scan` truncates the files there, and the replay of the Raft log writes
//! the rest again.
//!
//! A start reads only the truncated file, so a long audit log causes no delay. `scrub` verifies the
//! older files afterwards. `conclave_audit::segment` defines the file format, and the store decides
//! where a new segment begins.
//!
//! `archive` removes the oldest segments, once a durable snapshot says that the history starts
//! later.

mod archive;
mod error;
mod files;
mod layout;
mod offline;
mod read;
mod scan;
mod scrub;
#[cfg(test)]
mod tests;
mod verify;

pub use self::error::AuditLogError;
pub use self::read::CHAIN_ENTRIES_PER_READ_MAX;

pub(crate) use self::files::AuditLog;
pub(crate) use self::layout::ChainEnd;
pub(crate) use self::offline::read_chain;
