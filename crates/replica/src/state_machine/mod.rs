//! The replicated state machine: the store's state in memory, and the records' blobs in an index.
//!
//! `apply` changes the state, `view` reads the current state, and `frozen` keeps an older state for
//! a snapshot.

mod apply;
mod content;
mod error;
mod frozen;
mod index;
#[cfg(test)]
pub(crate) mod tests;
mod view;

pub use self::error::ApplyError;
pub use self::index::IndexError;
pub use self::view::AppliedView;

pub(crate) use self::apply::{AppliedState, ProposerEvent};
pub(crate) use self::content::{Record, RestoredState};
pub(crate) use self::frozen::FrozenState;
