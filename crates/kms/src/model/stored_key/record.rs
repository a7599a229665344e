//! The record of a stored key, and its life cycle.

use std::fmt;

use conclave_crypto::Secret;
use conclave_proto::record::{self, StoredKeyDates, StoredKeyState, StoredKeyType};
use conclave_proto::v1;
use conclave_seal::SecretFree;
use prost::Message;

use super::attributes::Attributes;
use super::id::StoredKeyId;
use crate::model::key_ref::KeyId;
use crate::model::period::after_days;
use crate::model::records::RecordError;
use crate::model::refusal::stored_key::StoredKeyRefusal;

/// How long a destroyed stored key can be brought back.
pub const UNDELETE_DAYS: u32 = 30;

/// A decoded stored key. Its value stays encrypted under the parent.
#[derive(Clone, PartialEq)]
pub(crate) struct StoredKeyRecord {
    pub(crate) id: StoredKeyId,
    pub(crate) parent: KeyId,
    pub(crate) value_type: StoredKeyType,
    pub(crate) ciphertext: Vec<u8>,
    pub(crate) state: StoredKeyState,
    pub(crate) dates: StoredKeyDates,
    /// Empty without a name.
    pub(crate) name: String,
    /// When the stored key began to hold its name. A restore gives a name to its latest holder.
    pub(crate) named_ms: u64,
    pub(crate) attributes: Attributes,
    /// Unreadable until the key journal has the record.
    pub(crate) is_unsaved: bool,
    /// Empty without one.
    pub(crate) external_id: String,
    pub(crate) reactivations: u32,
}

impl StoredKeyRecord {
    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        let stored = record::StoredKey::from_plaintext(plaintext)?;
        let state = StoredKeyState::try_from(stored.state).ok();
        let state = state.filter(|state| *state != StoredKeyState::Unspecified);
        Ok(Self {
            id: StoredKeyId::from_stored(&stored.id).ok_or(RecordError::Id)?,
            parent: KeyId::new(stored.parent.try_into().map_err(|_| RecordError::Id)?),
            value_type: stored.r#type.unwrap_or_default(),
            ciphertext: stored.ciphertext,
            state: state.ok_or(RecordError::State { found: stored.state })?,
            dates: stored.dates.unwrap_or_default(),
            name: stored.name,
            named_ms: stored.named_ms,
            attributes: Attributes::new(stored.attributes).ok_or(RecordError::Attributes)?,
            is_unsaved: stored.unsaved,
            external_id: stored.external_id,
            reactivations: stored.reactivations,
        })
    }

    pub(crate) fn encode(&self) -> Secret {
        let stored = record::StoredKey {
            id: self.id.bytes().to_vec(),
            parent: self.parent.bytes().to_vec(),
            r#type: Some(self.value_type.clone()),
            state: self.state.into(),
            dates: Some(self.dates),
            name: self.name.clone(),
            attributes: self.attributes.to_vec(),
            ciphertext: self.ciphertext.clone(),
            unsaved: self.is_unsaved,
            named_ms: self.named_ms,
            external_id: self.external_id.clone(),
            reactivations: self.reactivations,
        };
        Secret::from_vec(stored.encode_to_vec())
    }

    /// All that a caller may see besides the value.
    pub(crate) fn to_metadata(&self) -> v1::StoredKeyMetadata {
        v1::StoredKeyMetadata {
            stored_key_id: self.id.to_string(),
            name: self.name.clone(),
            r#type: Some(self.value_type.clone()),
            state: self.state.into(),
            dates: Some(self.dates),
            attributes: self.attributes.to_vec(),
            deletion_date_ms: self.deletion_ms().unwrap_or(0),
            external_id: self.external_id.clone(),
            last_read_ms: 0,
            unsaved: self.is_unsaved,
        }
    }

    pub(crate) fn is_destroyed(&self) -> bool {
        self.dates.destroyed_ms != 0
    }

    /// The time of the final deletion. `None` unless the stored key is destroyed.
    pub(crate) fn deletion_ms(&self) -> Option<u64> {
        self.is_destroyed().then(|| deletion_ms_after(self.dates.destroyed_ms))
    }

    /// The name that leads to this stored key.
    pub(crate) fn held_name(&self) -> Option<&str> {
        (!self.name.is_empty() && !self.is_destroyed()).then_some(self.name.as_str())
    }

    /// Whether both records are states of the same stored key.
    pub(crate) fn has_value_of(&self, other: &Self) -> bool {
        self.parent == other.parent
            && self.value_type == other.value_type
            && self.ciphertext == other.ciphertext
    }

    /// A copy for editing. Its time of change is later even if the clock is not, because a restore
    /// orders the states of a stored key by that time.
    pub(crate) fn changed_at(&self, now_ms: u64) -> Self {
        let mut changed = self.clone();
        changed.dates.changed_ms = now_ms.max(self.dates.changed_ms + 1);
        changed
    }

    /// Moves on to `next`. Only [`Self::reactivate`] brings a state back.
    pub(crate) fn move_to(
        &mut self,
        next: StoredKeyState,
        now_ms: u64,
    ) -> Result<(), StoredKeyRefusal> {
        use StoredKeyState::{Active, Compromised, Deactivated, PreActive};
        match (self.state, next) {
            (PreActive, Active) => self.dates.activated_ms = now_ms,
            (Active, Deactivated) => self.dates.deactivated_ms = now_ms,
            (PreActive | Active | Deactivated, Compromised) => self.dates.compromised_ms = now_ms,
            (state, next) => {
                let id = self.id.to_string();
                let state = state_name(state);
                return Err(StoredKeyRefusal::Transition { id, state, next: state_name(next) });
            }
        }
        self.state = next;
        Ok(())
    }

    /// Undoes a deactivation. A compromise is final.
    pub(crate) fn reactivate(&mut self) -> Result<(), StoredKeyRefusal> {
        if self.state != StoredKeyState::Deactivated {
            let state = state_name(self.state);
            return Err(StoredKeyRefusal::Transition {
                id: self.id.to_string(),
                state,
                next: "active again",
            });
        }
        self.state = StoredKeyState::Active;
        self.dates.deactivated_ms = 0;
        self.reactivations = self.reactivations.saturating_add(1);
        Ok(())
    }

    /// Takes the state of `other` if that is further on, as it can be in another history.
    pub(crate) fn catch_up_with(&mut self, other: &Self) {
        let progress =
            |it: &Self| (it.state == StoredKeyState::Compromised, it.reactivations, it.state);
        if progress(other) <= progress(self) {
            return;
        }
        self.state = other.state;
        self.reactivations = other.reactivations;
        self.dates.activated_ms = other.dates.activated_ms;
        self.dates.deactivated_ms = other.dates.deactivated_ms;
        self.dates.compromised_ms = other.dates.compromised_ms;
        if self.state == StoredKeyState::Active {
            self.dates.destroyed_ms = 0;
        }
    }

    pub(crate) fn destroy(&mut self, now_ms: u64) -> Result<(), StoredKeyRefusal> {
        if self.state == StoredKeyState::Active {
            return Err(StoredKeyRefusal::Active { id: self.id.to_string() });
        }
        self.dates.destroyed_ms = now_ms;
        Ok(())
    }
}

impl fmt::Debug for StoredKeyRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredKeyRecord").field("id", &self.id).finish_non_exhaustive()
    }
}

pub(crate) fn deletion_ms_after(destroyed_ms: u64) -> u64 {
    after_days(destroyed_ms, UNDELETE_DAYS)
}

/// The state in messages, audit entries and listings.
pub fn state_name(state: StoredKeyState) -> &'static str {
    match state {
        StoredKeyState::Unspecified => "unknown",
        StoredKeyState::PreActive => "pre-active",
        StoredKeyState::Active => "active",
        StoredKeyState::Deactivated => "deactivated",
        StoredKeyState::Compromised => "compromised",
    }
}

/// The type in audit entries and listings, such as `AES-256`.
pub fn type_name(value_type: &StoredKeyType) -> String {
    match value_type.kind() {
        record::StoredKeyKind::Unspecified => "unknown".to_owned(),
        record::StoredKeyKind::SymmetricKey => {
            format!("{}-{}", value_type.algorithm, value_type.bits)
        }
        record::StoredKeyKind::SecretData => "secret".to_owned(),
        record::StoredKeyKind::OpaqueObject => "opaque".to_owned(),
    }
}
