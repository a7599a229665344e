//! The tables that make up the [`State`](crate::State), and the Merkle tree for the state digest.

pub(crate) mod child_sets;
pub(crate) mod counters;
pub(crate) mod idempotency;
mod merkle;
pub(crate) mod records;
pub(crate) mod sessions;
