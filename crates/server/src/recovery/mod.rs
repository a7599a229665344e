//! Offline recovery of a domain after the permanent loss of its quorum. [`inspect`] summarizes a
//! disk or a snapshot, and [`begin`] builds the data directory of a single node.
//!
//! The source is only read. The new directory takes effect with a final rename, so an interrupted
//! recovery has no effect. The directory contains no share of the root key. Later, k operators send
//! their own Shamir shares to the started node, which then decrypts the root key and replaces it
//! with a new root key (see `membership::recover`).
//!
//! A [`Promotion`] is a recovery of a standby from its own disk, after the other members were asked.
//! [`OldDisk`] lists the changes that a recovery has undone. [`read_saved_keys`] finds the changes
//! and keys in the key journal that a source lacks, and `conclave_history` decides about them.

mod begin;
mod certificate;
mod empty_node;
mod error;
mod inventory;
mod journal;
mod key_stores;
mod locations;
mod old_disk;
mod promotion;
mod saved_keys;
mod serving;
mod source;
mod survey;
mod target;

pub use begin::{RecoveredDataDir, begin};
pub use certificate::{RestoreCertificate, issue_from_backup};
pub use conclave_replica::fence::verdict::{
    LogPosition, MemberAnswer, Obstacle, PeerReport, QUIET_PERIOD, Verdict,
};
pub use conclave_replica::recovery::RecoveryError;
pub use empty_node::EmptyNode;
pub use error::RecoverError;
pub use inventory::read_inventory;
pub use journal::{read_keys_to_import, read_saved_keys};
pub use key_stores::{NeededStore, NeededStores, read_needed_stores};
pub use locations::ConfiguredRepository;
pub use old_disk::{Coverage, OldDisk};
pub use promotion::{Promotion, Survey};
pub use saved_keys::SavedKeys;
pub use serving::find_serving_members;
pub use source::{DomainTerms, RecoveryInput, SourceSummary, default_audit_dir, inspect};
pub(crate) use target::admit_region;
pub use target::{RecoveryOptions, check_begin, check_target, check_unused};
