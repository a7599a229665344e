//! Tests of the public API: scripted ceremonies, golden bytes, and joining under crashes.
#![allow(missing_docs, reason = "tests are named after what they prove")]
#![allow(clippy::unwrap_used, reason = "a panic in a helper fails the test")]
#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

mod admission;
mod ceremony;
mod exchange;
mod failed_dealings;
mod fixture;
mod golden;
mod hybrid_move;
mod joining;
mod keyring;
mod operators;
mod pending;
mod placement;
mod recovery;
mod reencryption;
mod restart_readiness;
mod rotation;
mod theft;
