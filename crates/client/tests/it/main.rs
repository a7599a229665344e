//! Calls of the client, and its retries, against scripted nodes.

#![allow(clippy::unwrap_used, reason = "a failed helper fails its test")]
#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

mod batch;
mod calls;
mod common;
mod errors;
mod guide;
mod joining;
mod key_stores;
mod lookups;
