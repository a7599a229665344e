//! The steps shared by all requests: authorization, guarded reads, writes, audit and retries.
//!
//! The engine knows operations only through the traits in `request.rs`. Start at `decide.rs`.

mod abort;
mod accounts;
pub(crate) mod audit_fields;
pub(crate) mod authorize;
pub(crate) mod cache;
pub(crate) mod catalog;
pub(crate) mod computation;
pub(crate) mod context;
pub(crate) mod decide;
pub(crate) mod idempotency;
mod key_lookup;
pub(crate) mod link_question;
mod managed_key;
pub(crate) mod new_regions;
pub(crate) mod plan;
pub(crate) mod reads;
pub(crate) mod replay;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod store_question;
pub(crate) mod txn_builder;
