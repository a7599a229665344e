//! The operations of the service, with a file per operation.
//!
//! Every file has the same parts: a struct with the validated parameters, `parse` for the protocol
//! message, `describe` for the audit entry, and `perform`. `perform` reads and writes through a
//! transaction (`txn`), which the server commits afterwards. A mutation also has `response`, which
//! builds the response for the first attempt and for retries.
//!
//! `table.rs` has a row for each operation. docs/CONTRIBUTING.md lists the files that a new
//! operation touches.

mod access;
pub(crate) mod accounts;
pub(crate) mod admin;
mod aliases;
pub(crate) mod certificates;
mod encryption;
pub(crate) mod end_dates;
pub(crate) mod environment;
mod grants;
pub(crate) mod identity;
mod import;
pub(crate) mod journal;
mod key_agreement;
mod key_stores;
pub(crate) mod keys;
mod level;
pub(crate) mod links;
mod metadata;
mod policies;
mod prelude;
mod registry;
pub(crate) mod replication;
mod residency;
mod rotation;
mod scheduled;
pub(crate) mod search;
mod services;
pub(crate) mod signing;
pub(crate) mod stored_keys;
mod table;
mod tags;
mod unused_certificate;
pub(crate) mod xks;
