//! Tests of secret memory. `../process.rs` is a separate binary, because hardening a process cannot
//! be undone.

mod arena;
#[cfg(not(miri))]
mod limit;
