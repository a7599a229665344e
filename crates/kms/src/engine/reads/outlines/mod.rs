//! Reads for work over all keys. They pay from the allowance of a turn, and never fill the cache of
//! records, which would evict the keys in use.

use std::sync::Arc;

use conclave_crypto::{Secret, sha256};
use conclave_policy::{Policy, PolicyKind};
use conclave_proto::record;
use conclave_seal::SecretFree;
use conclave_store::{ChildSet, Kind, RecordId};

use super::{
    ALIASES_MAX, Reads, RecordGuards, grant_set, key_policy_record_id, key_record_id, misplaced,
};
use crate::engine::catalog::{Allowance, KeyOutline, SharedPolicy, Stamp};
use crate::engine::plan::DecideError;
use crate::model::key_ref::KeyId;
use crate::model::records::{AliasRecord, EditableKey, KeyRecord, RecordError};

impl Reads<'_> {
    /// The outline of a key in this view, from the catalog or else from the records.
    pub(crate) fn unguarded_outline(
        &self,
        id: KeyId,
        allowance: &mut Allowance,
    ) -> Result<Option<Arc<KeyOutline>>, DecideError> {
        let Some(stamp) = self.stamp(id, allowance) else { return Ok(None) };
        let known = self.cache.catalog.read().outline(&key_record_id(id), &stamp);
        match known {
            Some(outline) => Ok(Some(outline)),
            None => self.make_outline(id, stamp, allowance).map(Some),
        }
    }

    /// Brings a key's entry in the catalog up to date.
    pub(crate) fn refresh_outline(
        &self,
        id: KeyId,
        allowance: &mut Allowance,
    ) -> Result<(), DecideError> {
        let Some(stamp) = self.stamp(id, allowance) else { return Ok(()) };
        let is_current = self.cache.catalog.read().is_current(&key_record_id(id), &stamp);
        if !is_current {
            self.make_outline(id, stamp, allowance)?;
        }
        Ok(())
    }

    /// A key that exists in this view.
    pub(crate) fn unguarded_key(
        &self,
        id: KeyId,
        allowance: &mut Allowance,
    ) -> Result<KeyRecord, DecideError> {
        let record = key_record_id(id);
        let key = KeyRecord::decode(&self.decrypt(record, allowance)?).map_err(unusable(record))?;
        if key.id != id || key.account != self.account {
            return Err(misplaced(record));
        }
        allowance.spend(match key.pair(1) {
            Some(_) => Allowance::KEY_PAIR,
            None => Allowance::DECRYPTION * key.backing_keys.len(),
        });
        Ok(key)
    }

    /// The text of a key policy that is stored in this view.
    pub(crate) fn unguarded_policy_text(
        &self,
        key: KeyId,
        allowance: &mut Allowance,
    ) -> Result<String, DecideError> {
        let id = key_policy_record_id(key);
        let stored = record::KeyPolicy::from_plaintext(&self.decrypt(id, allowance)?);
        Ok(stored.map_err(unusable(id))?.policy)
    }

    pub(crate) fn unguarded_grant_count(&self, key: KeyId) -> usize {
        self.view.count(&grant_set(key)) as usize
    }

    /// The guards so far on the records that give a caller its rights.
    pub(crate) fn guards_of_rights(&self) -> RecordGuards {
        let mut guards = self.guards.clone();
        guards.retain(|record, _| {
            matches!(record.kind(), Kind::Principal | Kind::Role | Kind::AccessSettings)
        });
        guards
    }

    fn stamp(&self, id: KeyId, allowance: &mut Allowance) -> Option<Stamp> {
        allowance.spend(Allowance::LOOKUP);
        let record = key_record_id(id);
        Some(Stamp {
            key: self.view.guard(&record)?,
            aliases: self.view.set_digest(&ChildSet::new(record, Kind::Alias)),
            policy: self.view.guard(&key_policy_record_id(id)),
        })
    }

    fn make_outline(
        &self,
        id: KeyId,
        stamp: Stamp,
        allowance: &mut Allowance,
    ) -> Result<Arc<KeyOutline>, DecideError> {
        let record = key_record_id(id);
        let mut aliases = Vec::new();
        for alias in self.unguarded_page_of_aliases(id, None, ALIASES_MAX as usize).0 {
            let decoded = AliasRecord::decode(&self.decrypt(alias, allowance)?);
            aliases.push(decoded.map_err(unusable(alias))?.name);
        }
        aliases.sort();
        let policy = stamp.policy.map(|_| self.shared_policy(id, allowance)).transpose()?;
        let stored = EditableKey::decode(&self.decrypt(record, allowance)?);
        let outline = stored.and_then(|stored| KeyOutline::new(id, &stored, aliases, policy));
        let outline = Arc::new(outline.map_err(unusable(record))?);
        self.cache.catalog.write().put(record, stamp, &outline);
        Ok(outline)
    }

    fn shared_policy(
        &self,
        key: KeyId,
        allowance: &mut Allowance,
    ) -> Result<Arc<SharedPolicy>, DecideError> {
        let id = key_policy_record_id(key);
        let text = self.unguarded_policy_text(key, allowance)?;
        let digest = sha256(&[text.as_bytes()]);
        if let Some(known) = self.cache.catalog.read().policy(&digest) {
            return Ok(known);
        }
        allowance.spend(Allowance::POLICY_BYTE * text.len());
        let policy = Policy::parse(&text, PolicyKind::Key).map_err(unusable(id))?;
        let shared = SharedPolicy { digest, text_bytes: text.len(), policy };
        Ok(self.cache.catalog.write().put_policy(shared))
    }

    fn decrypt(&self, record: RecordId, allowance: &mut Allowance) -> Result<Secret, DecideError> {
        let blob = self.view.blob(&record)?.ok_or(DecideError::Vanished { record })?;
        allowance.spend(Allowance::DECRYPTION + blob.len());
        Ok(self.keyring.decrypt_record(&record, &blob)?)
    }
}

fn unusable<E: Into<RecordError>>(record: RecordId) -> impl FnOnce(E) -> DecideError {
    move |error| DecideError::Record { record, source: error.into() }
}
