//! Entries, chain, notes, segments and exports of the audit log, with golden bytes in `golden/`.

#![allow(clippy::unwrap_used, reason = "a failed helper fails its test")]

mod access;
mod accounts;
mod alerts;
mod archive;
mod chain;
mod cloudtrail;
mod common;
mod entry;
mod event;
mod export;
mod format_1;
mod history;
mod index;
mod note;
mod packed;
mod receipt;
mod residency;
mod segment;
