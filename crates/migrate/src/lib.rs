//! The one-way, offline migration of a data directory of *format 1*, which commit b0f2417 wrote.
//!
//! 1. [`OldDisk::read`] replays the snapshot and the Raft log of one stopped node in memory.
//! 2. [`OldDisk::unlock`] decrypts the old domain's keys with k operator shares.
//! 3. [`NewDomain::build`] generates a new domain, and encrypts each old record again for it. The
//!    resulting [`Review`] has everything that the operators must see before they confirm.
//! 4. [`NewDomain::write_snapshot`] writes the new domain as a snapshot with an audit log. The
//!    ordinary recovery makes a data directory from these files.
//!
//! The crate never writes to the source. The server does not depend on this crate, and the module
//! `old` has its own copy of the rules of format 1, so a later change of the server cannot change
//! the meaning of an old disk.

mod error;
#[doc(hidden)]
pub mod fuzzing;
mod new;
mod old;

pub use error::MigrateError;
pub use new::review::{DueAction, Loss, MigratedGrant, MigratedPrincipal, PolicyReview, Review};
pub use new::{NewDomain, NewDomainOptions, SnapshotFiles};
pub use old::{AuditedAction, DiskSummary, OldDisk, UnlockedDisk};
