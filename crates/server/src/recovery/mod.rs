//! Offline recovery of a domain after the permanent loss of its quorum. [`inspect`] summarizes a
//! disk or a snapshot, and [`begin`] builds the data directory of a single node.
//!
//! The source is only read. The new directory takes effect with a final rename, so an interrupted
//! recovery has no effect. The directory contains no share of the root key. Later, k operators send
//! their own Shamir shares to the started node, which then decrypts the root key and replaces it
//! with a new root key (see `membership::recover`).

mod backup;
mod begin;
mod error;
mod source;

pub use backup::open_backup;
pub use begin::{RecoveredDataDir, begin};
pub use conclave_replica::recovery::RecoveryError;
pub use error::RecoverError;
pub use source::{RecoveryInput, SourceSummary, default_audit_dir, inspect};
