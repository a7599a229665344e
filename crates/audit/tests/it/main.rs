//! Entries, chain, notes, segments and exports of the audit log, with golden bytes in `golden/`.

#![allow(clippy::unwrap_used, reason = "a failed helper fails its test")]

mod access;
mod chain;
mod common;
mod entry;
mod event;
mod export;
mod history;
mod note;
mod receipt;
mod residency;
mod segment;
