//! Reads of stored keys. They bypass the cache, which a listing would flush.

use conclave_crypto::sha256;
use conclave_proto::{Feature, record};
use conclave_store::{ChildSet, Kind, RecordId, TimeMs};

use super::{Reads, key_record_id, misplaced};
use crate::engine::plan::DecideError;
use crate::model::key_ref::KeyId;
use crate::model::stored_key::{STORED_KEYS_MAX, StoredKeyId, StoredKeyRecord};

impl Reads<'_> {
    /// A stored key of any parent, destroyed or not.
    pub(crate) fn stored_key(
        &mut self,
        id: StoredKeyId,
    ) -> Result<Option<StoredKeyRecord>, DecideError> {
        self.guard(stored_key_record_id(id));
        self.unguarded_stored_key(id)
    }

    pub(crate) fn unguarded_stored_key(
        &self,
        id: StoredKeyId,
    ) -> Result<Option<StoredKeyRecord>, DecideError> {
        let record = stored_key_record_id(id);
        let Some(blob) = self.view.blob(&record)? else { return Ok(None) };
        let plaintext = self.keyring.decrypt_record(&record, &blob)?;
        match StoredKeyRecord::decode(&plaintext) {
            Ok(stored) if stored.id == id => Ok(Some(stored)),
            Ok(_) => Err(misplaced(record)),
            Err(source) => Err(DecideError::Record { record, source }),
        }
    }

    /// The stored key of `parent` with this id, or else with this external id. It may be destroyed.
    pub(crate) fn stored_key_known_as(
        &mut self,
        parent: KeyId,
        text: &str,
    ) -> Result<Option<StoredKeyRecord>, DecideError> {
        let external = self.derive_stored_key_id(parent, text);
        for id in StoredKeyId::parse_with_dashes(text).into_iter().chain([external]) {
            if let Some(stored) = self.stored_key(id)?.filter(|it| it.parent == parent) {
                return Ok(Some(stored));
            }
        }
        Ok(None)
    }

    /// The own id for an external id. All spellings of a UUID give the same.
    pub(crate) fn derive_stored_key_id(&self, parent: KeyId, external_id: &str) -> StoredKeyId {
        let name = match StoredKeyId::parse_with_dashes(external_id) {
            Some(digits) => format!("{parent} {digits}"),
            None => format!("{parent} {external_id}"),
        };
        StoredKeyId::new(*self.keyring.name_id(Kind::StoredKey, "", &name).id())
    }

    pub(crate) fn unguarded_last_read_ms(&self, id: StoredKeyId) -> Option<u64> {
        self.view.last_use(&stored_key_record_id(id)).map(|last| last.time.0)
    }

    /// The record that each change of a stored key rewrites. No stored key holds the empty name.
    pub(crate) fn last_change_id(&self, parent: KeyId) -> RecordId {
        self.stored_key_name_id(parent, "")
    }

    /// Changes whenever a stored key of `parent` does. Empty while older nodes may write.
    pub(crate) fn unguarded_stored_keys_version(&self, parent: KeyId) -> Vec<u8> {
        if !Feature::MovedStoredKeys.is_in(self.view.feature_level()) {
            return Vec::new();
        }
        let digests = [
            self.view.set_digest(&stored_key_set(parent)),
            self.view.guard(&self.last_change_id(parent)),
        ];
        let [members, last_change] =
            digests.map(|digest| digest.map(|it| it.0).unwrap_or_default());
        sha256(&[&members, &last_change]).to_vec()
    }

    /// Guards only a "yes". The first stored key is a use of `parent`, which the caller must guard.
    pub(crate) fn has_stored_keys(&mut self, parent: KeyId) -> bool {
        self.unguarded_count_stored_keys(parent) > 0
            && !self.children(stored_key_set(parent), 1).is_empty()
    }

    /// The stored key that holds `name` under `parent`.
    pub(crate) fn holder_of_name(
        &mut self,
        parent: KeyId,
        name: &str,
    ) -> Result<Option<StoredKeyRecord>, DecideError> {
        let record = self.stored_key_name_id(parent, name);
        let Some(stored) = self.read_uncached::<record::StoredKeyName>(record)? else {
            return Ok(None);
        };
        let id = StoredKeyId::from_stored(&stored.stored_key).ok_or_else(|| misplaced(record))?;
        match self.stored_key(id)? {
            Some(holder) if holder.parent == parent && holder.held_name() == Some(name) => {
                Ok(Some(holder))
            }
            _ => Err(misplaced(record)),
        }
    }

    /// The id of a parent is unique in the domain, so the account plays no part.
    pub(crate) fn stored_key_name_id(&self, parent: KeyId, name: &str) -> RecordId {
        self.keyring.name_id(Kind::StoredKeyName, "", &format!("{parent} {name}"))
    }

    /// The stored key that the scheduled action `record` deletes. `None` for an action on a key.
    pub(crate) fn scheduled_stored_key(
        &mut self,
        record: RecordId,
    ) -> Result<Option<StoredKeyId>, DecideError> {
        let due: Option<record::ScheduledAction> = self.read_uncached(record)?;
        let id = due.map(|due| due.stored_key_id).filter(|id| !id.is_empty());
        id.map(|id| StoredKeyId::from_stored(&id).ok_or_else(|| misplaced(record))).transpose()
    }

    pub(crate) fn has_room_for_stored_key(&mut self, parent: KeyId) -> bool {
        self.has_room(stored_key_set(parent), STORED_KEYS_MAX)
    }

    /// Up to `limit` stored keys of `parent`, in the order of their ids.
    pub(crate) fn unguarded_stored_keys(
        &self,
        parent: KeyId,
        after: Option<StoredKeyId>,
        limit: usize,
    ) -> Vec<StoredKeyId> {
        let after = after.map(stored_key_record_id);
        let records = self.view.children(&stored_key_set(parent), after.as_ref(), limit);
        records.iter().map(|record| StoredKeyId::new(*record.id())).collect()
    }

    /// The number of stored keys of `parent`. An older node would stop at a guard on this kind.
    pub(crate) fn unguarded_count_stored_keys(&self, parent: KeyId) -> u32 {
        self.view.count(&stored_key_set(parent))
    }
}

pub(crate) fn stored_key_record_id(id: StoredKeyId) -> RecordId {
    RecordId::new(Kind::StoredKey, *id.bytes())
}

/// The id of the scheduled action that deletes a destroyed stored key.
pub(crate) fn deletion_record_id(at_ms: u64, id: StoredKeyId) -> RecordId {
    let [a, b, c, d, e, f, g, h, ..] = *id.bytes();
    RecordId::scheduled(TimeMs(at_ms), [a, b, c, d, e, f, g, h])
}

fn stored_key_set(parent: KeyId) -> ChildSet {
    ChildSet::new(key_record_id(parent), Kind::StoredKey)
}
