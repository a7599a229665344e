//! The durable Raft log and the vote.
//!
//! The log is a sequence of preallocated files (*segments*). A *commit* in this module is one
//! durable write to the local disk, not a Raft commit. Each commit writes one *batch* of *records*:
//! entries, votes, truncations, purges and the committed log id.
//!
//! Entries are readable as soon as `append` returns, and are acknowledged once they are durable. A
//! damaged log does not open. After an I/O error, the log refuses all operations. On a full disk,
//! writes wait.
//!
//! - `store`: the handle, which implements openraft's storage traits.
//! - `writer` and `journal`: the thread that commits, and its segment files.
//! - `allocator`: creates segments in advance.
//! - `memory` and `read`: recent entries from memory, older entries from the disk.
//! - `tail`: the end of the log and the age of its entries.
//! - `replay`: checks the files at a start.
//! - `format`: the bytes on the disk.
//!
//! See docs/design/storage.md.

mod allocator;
mod dir;
mod error;
mod format;
pub(crate) mod fuzzing;
mod journal;
mod memory;
mod new_segment;
mod overlay;
mod read;
mod replay;
mod store;
mod tail;
mod writer;

pub use self::allocator::DiskSpace;
pub use self::dir::{LogDir, SegmentFile};
pub use self::error::{Damage, OpenError};
pub use self::format::history::LogEnd;
pub use self::format::ids::LogOwner;
pub use self::store::{LogStore, READ_BYTES_MAX};

pub(crate) use self::store::MacWriter;
pub(crate) use self::tail::LogTail;
pub(crate) use self::writer::Backlog;
