//! The six calls of AWS KMS for custom key stores, and the choice of a store for a new key. See
//! [`crate::key_stores`] for the terms.

mod common;
mod connection;
mod create_store;
mod delete_store;
mod describe_stores;
mod new_key;
mod restore;
mod survey;
mod update_store;

pub(crate) use connection::{ConnectCustomKeyStore, DisconnectCustomKeyStore};
pub(crate) use create_store::CreateCustomKeyStore;
pub(crate) use delete_store::DeleteCustomKeyStore;
pub(crate) use describe_stores::DescribeCustomKeyStores;
pub(super) use new_key::{ChosenObject, StoreChoice};
pub(super) use restore::restore_objects;
pub(crate) use update_store::UpdateCustomKeyStore;
