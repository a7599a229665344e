//! Operations of AWS KMS for custom key stores and replicas, which Conclave does not support.
//!
//! The requests are still validated, authorized and audited, and get the exceptions of AWS KMS.
//! Errors in a request take priority over the lack of support.

mod create_custom_key_store;
mod describe_custom_key_stores;
mod manage_custom_key_store;
mod replicate_key;
mod update_primary_region;

pub(crate) use create_custom_key_store::CreateCustomKeyStore;
pub(crate) use describe_custom_key_stores::DescribeCustomKeyStores;
pub(crate) use manage_custom_key_store::ManageCustomKeyStore;
pub(crate) use replicate_key::ReplicateKey;
pub(crate) use update_primary_region::UpdatePrimaryRegion;
