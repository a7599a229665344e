//! The operations of the key journal. `model/journal/` has the terms.
//!
//! `TxnBuilder::put_key` writes the markers. The server writes and reads the objects.

mod merge;
mod release_keys;
mod restore_account;
mod restore_key;
mod save_keys;
mod saved_key;
mod set_mode;
mod wait;

pub use restore_key::RestoreKey;
pub use save_keys::{OBJECT_KEYS_MAX, UnsavedKeys, read_unsaved};
pub use saved_key::{EntryError, SavedKey, entry_key};
pub(super) use set_mode::SetBackupJournal;
