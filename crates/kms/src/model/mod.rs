//! The data model: names, specs, key material, records, key states and refusals.
//!
//! The model is the lowest layer, and knows nothing about transactions.

pub mod access;
pub(crate) mod access_key;
pub(crate) mod account;
pub(crate) mod action;
pub(crate) mod algorithm;
pub(crate) mod aws_enum;
pub(crate) mod built_in_role;
pub(crate) mod certificate_family;
pub(crate) mod erasure;
pub(crate) mod grant;
pub(crate) mod identity;
pub(crate) mod journal;
pub(crate) mod key_ref;
pub(crate) mod key_state;
pub(crate) mod key_store;
pub(crate) mod material;
pub(crate) mod period;
pub(crate) mod principal;
mod record_error;
pub(crate) mod records;
pub(crate) mod refusal;
pub(crate) mod removal;
pub(crate) mod replication;
pub(crate) mod residency;
pub(crate) mod spec;
pub(crate) mod stored_key;
