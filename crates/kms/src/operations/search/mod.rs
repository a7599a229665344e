//! The listings of keys, and the upkeep of the catalog that they read.

mod detailed_page;
mod filter;
mod list_keys;
mod refresh;
mod search_keys;
mod sorting;

pub(crate) use list_keys::ListKeys;
pub use refresh::{refresh_catalog, refresh_written_keys};
pub(crate) use search_keys::SearchKeys;
