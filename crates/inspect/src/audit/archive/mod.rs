//! Reads the audit archive, whose location is not trusted.
//!
//! - `reader` follows the links back from the newest summary, and remembers what it could not read.
//! - `search` and `receipt` answer questions about single entries.
//! - `branches` finds the files of other histories, which a restore leaves behind.

mod branches;
mod reader;
mod receipt;
mod search;

pub use branches::{Branch, BranchFinder};
pub use reader::{Archive, ArchiveFiles};
pub(super) use search::ArchiveQuery;
