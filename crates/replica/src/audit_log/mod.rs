//! The audit log on this node's disk: a hash chain of *chain entries*, in append-only files called
//! *segments*.
//!
//! Apply appends chain entries without an fsync. A thread syncs each full segment, and all segments
//! are durable before a snapshot refers to them. After a crash, only the entries up to the last
//! durable snapshot count: `scan` truncates the files there, and the replay of the Raft log writes
//! the rest again.
//!
//! A start reads only the truncated file, so a long audit log causes no delay. `scrub` verifies the
//! older files afterwards. `boundaries` remembers the chain before each segment, so that each file
//! can be verified alone, and `outline` does the same for the blocks within a segment.
//! `conclave_audit::segment` defines the file format, and the store decides where a new segment
//! begins.
//!
//! A *gap* is a range of entries that this node has yet to fetch. The snapshot names the gaps, and
//! any other missing segment is damage. `fill` closes a gap from its end, one segment at a time.
//!
//! `archive` removes the oldest segments, once a durable snapshot says that the history starts
//! later, and the `readers` have passed them.

mod archive;
mod boundaries;
mod error;
mod files;
mod fill;
mod gap;
mod layout;
mod offline;
mod outline;
mod read;
mod readers;
mod scan;
mod scrub;
#[cfg(test)]
mod tests;
mod tree;
mod verify;

pub use self::error::AuditLogError;
pub use self::gap::HistoryStatus;
pub use self::read::CHAIN_ENTRIES_PER_READ_MAX;
pub use self::readers::ReadPosition;

pub(crate) use self::boundaries::BoundaryFile;
pub(crate) use self::files::AuditLog;
pub(crate) use self::fill::{FetchedSegment, explain_gap, open_gaps};
pub(crate) use self::gap::{Gap, PublishedStatus};
pub(crate) use self::layout::{ChainEnd, ChainPosition};
pub(crate) use self::offline::{discard_gap, read_chain};
pub(crate) use self::outline::OutlineFiles;
pub(crate) use self::readers::Readers;
pub(crate) use self::scrub::Scrub;
pub(crate) use self::tree::read_leaf;
