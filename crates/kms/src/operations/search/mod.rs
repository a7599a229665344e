//! The sorted and filtered listing of keys, and the upkeep of the catalog that it reads.

mod filter;
mod refresh;
mod search_keys;
mod sorting;

pub use refresh::{refresh_catalog, refresh_written_keys};
pub(crate) use search_keys::SearchKeys;
