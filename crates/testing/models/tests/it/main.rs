//! The models, and a test of the search itself.

#![allow(missing_docs, reason = "tests are named after what they prove")]
#![allow(clippy::unwrap_used, reason = "a panic in a helper fails the test")]

mod early_commit;
mod erasure;
mod fence;
mod rekey;
mod search;
