//! The replicated state machine.
//!
//! A *record* is one replicated object, and its *blob* is its content, usually encrypted. The store
//! (`conclave_store`) decides what each command does, and keeps its state in memory, including the
//! digest of each blob. The blobs are on the disk, in the *blob index* (`index`).
//!
//! `apply` changes the state, `view` reads the current state, and `frozen` keeps an older state for
//! a snapshot.

mod apply;
mod changes;
mod checkpoints;
mod content;
mod error;
mod frozen;
mod index;
mod pace;
mod pack;
mod recent;
mod rewrite;
#[cfg(test)]
pub(crate) mod tests;
mod view;
mod written;
mod written_keys;

pub use self::changes::ChangeBuffer;
pub use self::error::{ApplyError, IndexError};
pub use self::view::AppliedView;
pub use self::written_keys::WrittenKeys;

pub(crate) use self::apply::{AppliedState, ProposerEvent};
pub(crate) use self::content::RestoredState;
pub(crate) use self::frozen::FrozenState;
pub(crate) use self::index::{BlobIndex, Record};
pub(crate) use self::pace::PacedTask;
