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
//! - `slot`: the place of an entry on the disk, and the tag that checks a read.
//! - `tail`: the end of the log and the age of its entries.
//! - `fresh_segment`: begins a new segment, so that the older ones can go.
//! - `lock`: creates and locks the directory.
//! - `replay`: checks the files at a start.
//! - `format`: the bytes on the disk.
//!
//! See docs/design/storage.md.
//!
//! # What openraft requires
//!
//! From the source of openraft 0.10.2 (`storage/v2`):
//!
//! - Writes come from a single task, and must reach the disk in order: a vote may not overtake an
//!   append.
//! - `append` returns at once. The entries must be readable from then on, and durable at the
//!   callback. Callbacks may come late or out of order, but a missing callback stops the node
//!   silently.
//! - `save_vote` and `truncate_after` are durable on return. openraft expects the same of `purge`,
//!   but purges during its start, when a sealed node cannot write. So our `purge` does not wait; if
//!   a crash undoes a purge, openraft repeats the purge.
//! - `save_committed` precedes every apply, so the call must not cost an fsync. A lost committed
//!   index only means more catching up.
//! - After a snapshot is installed, `purge` may lie beyond the end of the log. The log of a new
//!   node may begin at any index. Later appends leave no gap.
//! - Replication reads with `limited_get_log_entries`, and does not check the indexes. If the first
//!   requested entry was purged, later entries would leave a gap in the follower's log. An empty
//!   result counts as a heartbeat.
//! - Apply collects an `entries_stream` in memory: up to 1,024 entries ahead of the state machine,
//!   or more if a single commit covers more. So the memory of a node that applies slowly grows with
//!   the size of the entries.
//!
//! # Faults of whole files
//!
//! | fault | detected because |
//! |---|---|
//! | a renamed, copied or shortened file | the header names the owner, the segment and the size |
//! | a segment of a different history | each segment begins with a hash over all earlier batches |
//! | the newest files are lost | a full segment ends with a *closing batch*. A separate file with the newest segment number could be lost together with the segments |
//! | a file in the middle is lost | purged segments are deleted oldest first, and each deletion is durable before the next |
//! | all files are lost | a new log appears with a single rename, so a folder without segments is damaged |

mod allocator;
mod dir;
mod error;
mod format;
mod fresh_segment;
pub(crate) mod fuzzing;
mod journal;
mod lock;
mod memory;
mod new_segment;
mod overlay;
mod read;
mod replay;
mod slot;
mod store;
mod tail;
mod writer;

pub use self::allocator::DiskSpace;
pub use self::dir::{LogDir, SegmentFile};
pub use self::error::{Damage, OpenError};
pub use self::format::history::LogEnd;
pub use self::format::ids::LogOwner;
pub use self::fresh_segment::FreshSegment;
pub use self::store::{LogStore, READ_BYTES_MAX};

pub(crate) use self::allocator::LogSpace;
pub(crate) use self::lock::lock_log_dir;
pub(crate) use self::store::WeakLog;
pub(crate) use self::tail::LogTail;
pub(crate) use self::writer::Backlog;
