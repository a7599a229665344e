//! The classes of objects, and a search over the archive's procedures.
//!
//! The search runs the product's procedures on real file formats, and ends them at any step. It assumes:
//!
//! - Commits are atomic, and every node reads the newest cursor. A deposed leader may still propose.
//! - The nodes' own logs are intact and equal, with one audit key and one history.
//! - All nodes state the same age, and it is that of the bucket's rule. No rule expires a summary.
//! - The archive is mounted when the operators turn it on, or adopt it.
//! - A write is atomic. One that fails may still take effect, but not later.

#![allow(clippy::unwrap_used, reason = "a failed helper fails its test")]

mod classes;
mod node;
mod rules;
mod search;
mod store;
mod world;
