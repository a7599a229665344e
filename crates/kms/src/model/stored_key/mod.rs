//! Stored keys: data keys that the domain keeps for a caller.
//!
//! The *value* of a stored key is a ciphertext under an ordinary symmetric key, its *parent*. Every
//! operation is authorized on the parent, and no value can be read while the parent is unusable.
//!
//! A stored key *holds* its name, if it has one, through a second record under the MAC of the
//! parent and the name. A *destroyed* stored key holds no name and is hidden from callers. It is
//! *deleted* [`UNDELETE_DAYS`] later, or with its parent.
//!
//! A stored key from another server keeps its identifier as an *external id*. Its own id is then the
//! MAC of the parent and that text, so no second record is needed. Only a listing takes external
//! ids, and so policies and the audit log know each stored key under one id.

mod attributes;
mod id;
mod record;

pub(crate) use attributes::{ATTRIBUTES_BYTES_MAX, Attributes};
pub use id::StoredKeyId;
pub(crate) use record::{StoredKeyRecord, deletion_ms_after};
pub use record::{UNDELETE_DAYS, state_name, type_name};

use crate::model::action::Action;

/// The limit on the stored keys of one parent, destroyed ones included.
pub const STORED_KEYS_MAX: u32 = 100_000;

/// Whether a key with stored keys counts as used today for the policy action `action`. Clients fetch
/// a stored key only when they start, so silence proves nothing. Disabling is left out, because it
/// can be undone, and must stay possible.
pub fn endangers_stored_keys(action: &str) -> bool {
    [Action::ScheduleKeyDeletion, Action::DeleteImportedKeyMaterial]
        .iter()
        .any(|it| it.policy_name() == action)
}
