//! The operations on stored keys. `model/stored_key/` has the terms.
//!
//! `operations/scheduled.rs` deletes stored keys, and `operations/journal/` restores them.

mod common;
mod create_stored_key;
mod destroy_stored_key;
mod get_stored_key;
mod list_stored_keys;
mod update_stored_key;
mod value;

pub(super) use common::{describe_stored_key, join_ids};
pub(super) use create_stored_key::CreateStoredKey;
pub(super) use destroy_stored_key::DestroyStoredKey;
pub(super) use get_stored_key::GetStoredKey;
pub(super) use list_stored_keys::ListStoredKeys;
pub(super) use update_stored_key::UpdateStoredKey;
pub use value::CONTEXT_NAME;
pub(super) use value::is_readable;
