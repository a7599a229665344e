//! Reads the audit archive, whose location is not trusted.
//!
//! - `reader` follows the links back from the newest summary, which `newest` finds.
//! - `gaps` remembers what a question could not read.
//! - `search` and `receipt` answer questions about single entries.
//! - `census` accounts for every file that an analyst's query would read. That includes the files of
//!   other histories, which a restore leaves behind.

mod anchor;
mod census;
mod gaps;
mod newest;
mod reader;
mod receipt;
mod search;

pub use anchor::{Anchor, NewestLink};
pub use census::{Branch, Census, CensusReport};
pub use gaps::Gap;
pub use reader::{Archive, ReadError};
pub use search::{ArchiveQuery, FileMatches};
