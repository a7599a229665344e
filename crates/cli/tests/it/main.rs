//! End-to-end tests of the `conclave` command and of whole clusters, as real processes.
//!
//! `harness` starts clusters, and `common` starts a scripted node. The remaining folders group the
//! tests by subject. To run a subject: `cargo test -p conclave-cli --test cluster -- seals::`.

#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]
#![allow(
    unreachable_pub,
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a failed helper fails its test, and long tests print their measurements"
)]

mod access;
mod archive;
mod attacks;
mod certificates;
mod commands;
mod common;
mod disasters;
mod erasure;
mod faults;
mod harness;
mod journal;
mod key_stores;
mod keys;
mod links;
mod membership;
mod neighbours;
mod operations;
mod regions;
mod seals;
mod setup;
mod silent;
mod tls;
