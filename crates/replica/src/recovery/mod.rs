//! Recovers a domain (a Raft group with its records and its audit log) that has lost its quorum,
//! from one disk or one snapshot.
//!
//! [`read()`] inspects the source without changing it. [`rebuild()`] creates the data directory of
//! a new Raft group with one member. No replica may run on either directory meanwhile.
//!
//! The new log begins far beyond the end of the old log ([`INDEX_GAP`]). So the new group reuses no
//! log index, revision, session id or Raft id, not even from entries that only the lost nodes had.
//! The member gets a new Raft id, and exchanges no calls with the old group.

mod audit_damage;
mod error;
mod history;
mod read;
mod rebuild;
mod source;

pub use self::audit_damage::give_up_damaged_audit;
pub use self::error::RecoveryError;
pub use self::history::read_history;
pub use self::read::{read, read_before, read_keeping, read_keys};
pub use self::rebuild::{INDEX_GAP, rebuild};
pub use self::source::{Source, SourceContents, mark_audit_missing};
