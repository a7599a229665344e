//! The operations of the key journal. `model/journal/` has the terms.
//!
//! `TxnBuilder::put_key` and `put_stored_key` write the markers. The server writes and reads the
//! objects.

mod marked_record;
mod merge;
mod release_keys;
mod restore_account;
mod restore_key;
mod restore_stored_key;
mod save_keys;
mod saved_key;
mod saved_stored_key;
mod set_mode;
mod stored_key_preview;
mod wait;

pub use restore_key::{RestoreKey, Reviver};
pub use restore_stored_key::RestoreStoredKey;
pub use save_keys::{OBJECT_KEYS_MAX, UnsavedKeys, read_unsaved};
pub use saved_key::{EntryError, SavedKey, entry_key};
pub use saved_stored_key::{SavedStoredKey, entry_stored_key, reencrypt_entry};
pub(super) use set_mode::SetBackupJournal;
pub use stored_key_preview::{LostName, OTHER_VALUE, StoredKeyPreview, StoredKeySummary};
