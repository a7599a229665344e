//! Tests of secret memory. `../process.rs` is a separate binary, because hardening a process cannot
//! be undone.

#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

mod arena;
#[cfg(not(miri))]
mod limit;
