//! What the audit archive has, and what its leader and its readers do about that.
//!
//! Other people and programs touch an archive too: they copy it, unpack it, move it to cold storage
//! and let it expire. So each object gets a *class* ([`listing`], which the backup repository uses
//! too), and each file that cannot be read gets a cause, its [`Absence`]. A request that fails is an
//! [`Outage`], and says nothing about the file.
//!
//! - [`keep`]: the leader writes, rereads, repairs and trims.
//! - [`read`]: commands and nodes search and verify.
//!
//! The crate does no I/O, and has no clock and no tasks. Its procedures are `async` only to wait for
//! their [`ArchiveFiles`] and their [`keep::Host`], so a search can end them at every step. They keep one
//! rule: **every acknowledged entry is on the nodes, in the archive, or named as missing with its true
//! cause.** `conclave_audit::archive` has the formats.

mod expiry;
mod files;
pub mod keep;
pub mod listing;
pub mod read;

pub use expiry::Expiry;
pub use files::{Absence, ArchiveFiles, Computation, Outage, Stored};
