//! P10: with the key journal, a restore returns every saved change.
//!
//! `CONCLAVE_JOURNAL_KEYS` sets the number of keys in each group that a test creates. Above 1,000,
//! a group fills several journal objects.

mod audit_loss;
mod crash;
mod damage;
#[cfg(feature = "s3")]
mod follow;
mod going_back;
mod identity;
mod promotion;
mod replay;
mod revival;
mod stored_keys;
mod two_histories;
#[cfg(feature = "s3")]
mod versions;
