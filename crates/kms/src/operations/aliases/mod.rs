//! Aliases: names that point to a key.
//!
//! An alias is a separate record under the key's record, looked up by name. A write to a record
//! forces all concurrent requests that read the record to run again. Changing an alias leaves the
//! key's record untouched, so concurrent uses by key id are not affected.

mod common;
mod create_alias;
mod delete_alias;
mod list_aliases;
mod update_alias;

pub(crate) use create_alias::{CreateAlias, create_alias};
pub(crate) use delete_alias::DeleteAlias;
pub(crate) use list_aliases::ListAliases;
pub(crate) use update_alias::UpdateAlias;
