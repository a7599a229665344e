//! The calls about keys. The nodes allow all of them to sessions.
//!
//! Each change is a single request, which takes effect whole and needs at most one approval. Only
//! the creation of a key with rotation has two.

pub(super) mod alias;
pub(super) mod create;
mod fields;
pub(super) mod grants;
pub(super) mod labels;
pub(super) mod life_cycle;
pub(super) mod list;
pub(super) mod names;
pub(super) mod replicate;
pub(super) mod show;
pub(super) mod tombstone;
