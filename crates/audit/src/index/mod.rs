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
//!
//! | threat | defence |
//! |---|---|
//! | a reader of the disk | Each page is encrypted under the entry key of the run's last entry. The sizes show roughly how many distinct terms a run has |
//! | a changed, cut or moved page | The associated data has the domain, the run's place, a random id of the run, and the page's number. The place fixes the number of pages, so an absent page never reads as empty |
//! | a file of another history, as after a restore | The associated data has the chain hash after the run's last entry. The node takes this hash from its verified log |
//! | a missing or older file | The blocks have no run, or a smaller run that is still true. No list of files exists that could be rolled back |
//! | a caller who chooses request ids | The hash is SipHash under a secret key. A block with over 4,096 terms, or with an unreadable entry, is part of every search |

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
