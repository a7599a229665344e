//! The decisions by which one *history* of a domain continues another. Each recovery, restore or
//! promotion begins a history, and an import takes keys from other histories.
//!
//! The crate does no I/O. The server reads a *source*, which is a backup or a disk, and what the
//! repositories have beyond it. [`plan_restore`] and [`plan_import`] then decide about each saved change:
//!
//! - A change that continues the source without a gap is *replayed*.
//! - A change after the operators' time limit is *rejected*.
//! - Of all other changes, the keys are *salvaged*, and the summary names what is lost.
//!
//! A [`Revival`] takes chosen keys out of any history, even after their destruction.
//! [`Batch`] is the other end: what the leader writes into the journal.
//!
//! `docs/design/recovery.md` has the rules and the reasons.

mod error;
mod restore;
mod revival;
mod save;
mod shares;
mod staged;
mod takeover;

pub use error::{Need, PlanError};
pub use restore::files::{FoundBackup, JournalHome, Query, RepositoryFiles, Snapshot};
pub use restore::import::{ImportPlan, plan_import};
pub use restore::plan::{JournalOptions, RestorePlan, find_kept_end, plan_restore};
pub use restore::source::Source;
pub use restore::summary::{JournalSummary, KeySummary, ReplaySummary, SavedEntries, SkippedKey};
pub use revival::Revival;
pub use revival::selection::{NamedKey, Selection};
pub use save::batch::{Batch, LeaderState, PlannedObjects};
pub use save::terms::JournalTerms;
pub use shares::{decrypt_roots, open_backup, select_signers};
pub use staged::{KeyStates, UNFIT_MATERIAL, group_keys, group_stored_keys};
pub use takeover::{record_salvage, record_takeover};
