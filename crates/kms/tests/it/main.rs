//! Decisions about requests, over a store in memory.

#![allow(clippy::unwrap_used, reason = "a failed helper fails its test")]
#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

mod account_admin;
mod annotations;
mod authorization;
mod calendar;
mod certificates;
mod common;
mod credentials;
mod erasure;
mod every_request;
mod exempt_keys;
mod formats;
mod grants;
mod import;
mod import_helpers;
mod imported_life;
mod integrations;
mod isolation;
mod journal;
mod key_stores;
mod keys;
mod kinds;
mod life;
mod lone_person;
mod matrix;
mod names;
mod policies;
mod replication;
mod residency;
mod retries;
mod scheduled;
mod sharing;
mod small_entries;
mod stored_keys;
mod unknown_fields;
mod wycheproof;
