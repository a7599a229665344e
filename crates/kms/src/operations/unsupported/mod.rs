//! Operations of AWS KMS for custom key stores, which Conclave does not support.
//!
//! The requests are still validated, authorized and audited, and get the exceptions of AWS KMS.
//! Errors in a request take priority over the lack of support.

mod create_custom_key_store;
mod describe_custom_key_stores;
mod manage_custom_key_store;

pub(crate) use create_custom_key_store::CreateCustomKeyStore;
pub(crate) use describe_custom_key_stores::DescribeCustomKeyStores;
pub(crate) use manage_custom_key_store::ManageCustomKeyStore;
