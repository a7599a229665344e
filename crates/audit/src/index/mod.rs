//! The search index of the audit log. The index tells a search which blocks of the log may contain
//! a match. The search reads these blocks from the log, so the index can never add an entry.
//!
//! - A *block* is 256 consecutive entries.
//! - A *term* is a value that a search can ask for, such as a request id or a principal.
//! - A *posting* says that a term occurs in a block. A posting has only a keyed hash of the term.
//! - A *run* has the postings and the times of a [`Span`] of 16^level blocks. A run is immutable,
//!   encrypted, and bound to the chain hash after its last entry.
//!
//! The [`Indexer`] makes a run of level 0 for each complete block, and merges 16 runs into a run of
//! the next level, as in a log-structured merge tree. Runs of level 0 stay in memory.
//!
//! **Invariant:** a search skips a block only on the word of an authentic run. Every block without
//! such a run is a candidate, so a damaged or missing run costs time, and never a result.

mod host;
mod indexer;
mod memory_host;
mod query;
mod run;
mod runs;
mod span;
mod terms;
mod writer;

pub use host::{Disk, Host, IndexError};
pub use indexer::Indexer;
pub use memory_host::MemoryHost;
pub use query::{MORE_RESOURCES_MAX, Query, ResourceName};
pub use runs::{Candidates, Index};
pub use span::Span;
