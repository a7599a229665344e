//! The search over histories. `docs/design/recovery.md` has its rules and its assumptions.

#![allow(clippy::unwrap_used, reason = "a failed helper fails its test")]
#![allow(clippy::print_stdout, reason = "the output of a search")]
#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

mod erasure;
mod key_stores;
mod ledger;
mod links;
mod recovery;
mod repository;
mod revival;
mod rules;
mod search;
mod site;
mod start;
mod theme;
mod world;
