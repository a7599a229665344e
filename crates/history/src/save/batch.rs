//! What one round of the leader saves, and the objects that it becomes.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_backup::{CHANGES_FORMAT, EncodedObject, JOURNAL_FORMAT, Manifest, OBJECT_BYTES_MAX};
use conclave_kms::DecideError;
use conclave_kms::journal::{UnsavedKeys, read_confirmed_object, read_unsaved};
use conclave_proto::record::{
    ConfirmedObject, EncryptedRecord, JournalContent, JournalEntry, SavedChain,
};
use conclave_seal::Keyring;
use conclave_store::{RecordId, SavedChange, State, View, public};
use prost::Message;

use crate::save::terms::JournalTerms;

/// The records in one object. The rest of the limit is room for the last key or log entry.
const BLOB_BYTES_MAX: usize = OBJECT_BYTES_MAX as usize / 4;

/// What a round has read from one view of the records.
pub struct Batch {
    /// The backups that the round can extend.
    pub terms: JournalTerms,
    /// Whether a node has verified and recorded such a backup.
    pub is_base_recorded: bool,
    /// The last confirmed object.
    pub previous: ConfirmedObject,
    /// The markers that the round releases.
    pub unsaved: UnsavedKeys,
    /// The fields that all objects of the round share.
    content: JournalContent,
    /// The confirmed chain, if it is intact and `changes` continue it.
    chain: Option<SavedChain>,
    changes: Vec<Arc<SavedChange>>,
    /// An older backup would leave a gap.
    base_index_min: u64,
}

/// The leader's records, and the changes that it still has in memory.
pub struct LeaderState<'a, V> {
    /// The records.
    pub view: &'a V,
    /// The state behind `view`.
    pub state: &'a State,
    /// The leader has every change after this log index.
    pub complete_after: u64,
    /// Those changes, oldest first.
    pub changes: Vec<Arc<SavedChange>>,
    /// The best known cluster time.
    pub now_ms: u64,
}

/// The objects of a round that are still to be signed.
pub struct PlannedObjects<'a> {
    batch: &'a Batch,
    base: &'a Manifest,
    keys: &'a [JournalEntry],
    changes: &'a [Arc<SavedChange>],
    /// The last signed object, and the end of the chain with it.
    last: ConfirmedObject,
}

impl Batch {
    /// `None` while the journal is off. The markers begin after the marker `after`.
    pub fn read(
        LeaderState { view, state, complete_after, mut changes, now_ms }: LeaderState<
            '_,
            impl View,
        >,
        after: Option<&RecordId>,
    ) -> Result<Option<Self>, DecideError> {
        let Some(terms) = JournalTerms::read(view)? else { return Ok(None) };
        let mut content = JournalContent {
            format: JOURNAL_FORMAT,
            log_index: view.applied().0,
            time_ms: now_ms,
            recovery_ms: terms.history.time_ms,
            operator_generation: terms.operator.generation.0,
            feature_level: view.feature_level(),
            journal_starts: terms.base.starts,
            ..JournalContent::default()
        };
        if terms.base.continuous {
            content.format = CHANGES_FORMAT;
            content.time_ms = state.time().0;
            content.operator_key =
                public::read_bytes(view, public::OPERATOR_KEY.id)?.unwrap_or_default();
            content.wrapped_domain_keys =
                public::read_bytes(view, public::DOMAIN_KEYS.id)?.unwrap_or_default();
        }
        let confirmed = terms.read_chain(view)?;
        let damage = confirmed.and_then(|chain| chain.damage);
        let chain = confirmed.filter(|it| damage.is_none() && complete_after <= it.log_index);
        let base_index_min = match chain {
            Some(chain) => chain.first_index,
            None => complete_after.max(damage.map_or(0, |it| it.log_index + 1)),
        };
        changes.retain(|change| change.log_index() > chain.map_or(0, |it| it.log_index));
        Ok(Some(Self {
            is_base_recorded: terms.is_recorded(view)?,
            terms,
            previous: read_confirmed_object(view)?.unwrap_or_default(),
            unsaved: read_unsaved(view, after, BLOB_BYTES_MAX)?,
            content,
            chain,
            changes,
            base_index_min,
        }))
    }

    /// Whether the round has nothing to write or to confirm.
    pub fn is_empty(&self) -> bool {
        self.unsaved.is_empty()
            && (self.chain.is_some() || !self.terms.base.continuous)
            && !self.changes.iter().any(|change| change.is_essential())
    }

    /// Signs the `content` of an object. `None` if `keyring` is outdated: a restore with the present
    /// operator shares refuses an older identity key.
    pub fn sign(&self, content: &JournalContent, keyring: &Keyring) -> Option<EncodedObject> {
        let key = keyring.identity_key();
        let is_current = *key.keys() == self.terms.operator.identity;
        is_current.then(|| EncodedObject::new(content, |message| key.sign(message)))
    }

    /// Whether `backup` can be the base of this round.
    pub fn continues(&self, backup: &Manifest) -> bool {
        self.terms.accepts(backup) && backup.log_index >= self.base_index_min
    }

    /// Begins a new chain at `base`, unless the confirmed one goes on.
    pub fn plan_objects<'a>(&'a self, base: &'a Manifest) -> PlannedObjects<'a> {
        let mut last = self.previous.clone();
        if self.terms.base.continuous && self.chain.is_none() {
            last.name.clear();
            last.chain = Some(SavedChain {
                log_index: base.last_change_index,
                time_ms: base.checkpoint.time_ms,
                first_index: base.log_index,
                starts: self.terms.base.starts,
                damage: None,
            });
        }
        let saved_index = last.chain.map_or(0, |chain| chain.log_index);
        let changes =
            &self.changes[self.changes.partition_point(|it| it.log_index() <= saved_index)..];
        let changes = if changes.iter().any(|it| it.is_essential()) { changes } else { &[] };
        PlannedObjects { batch: self, base, keys: &self.unsaved.entries, changes, last }
    }
}

impl PlannedObjects<'_> {
    /// `None` after the last object.
    pub fn sign_next<E>(
        &mut self,
        sign: impl FnOnce(&JournalContent) -> Result<EncodedObject, E>,
    ) -> Result<Option<EncodedObject>, E> {
        if self.keys.is_empty() && self.changes.is_empty() {
            return Ok(None);
        }
        let mut content = JournalContent {
            backup: self.base.id.clone(),
            previous: self.last.name.clone(),
            domain_keys: domain_keys_of(self.keys),
            keys: std::mem::take(&mut self.keys).to_vec(),
            ..self.batch.content.clone()
        };
        if let Some(chain) = &mut self.last.chain {
            let (taken, rest) = self.changes.split_at(count_for_object(self.changes));
            if let Some(last) = taken.last().filter(|_| !rest.is_empty()) {
                content.log_index = last.log_index();
                content.time_ms = last.time.0;
            }
            content.after_index = std::mem::replace(&mut chain.log_index, content.log_index);
            content.changes = taken.iter().map(|change| change.to_proto()).collect();
            chain.time_ms = content.time_ms;
            self.changes = rest;
        }
        let object = sign(&content)?;
        self.last.name = object.name.to_string();
        Ok(Some(object))
    }

    /// The record to commit once all objects were read back.
    pub fn into_confirmation(self) -> ConfirmedObject {
        self.last
    }
}

/// How many of `changes` go into the next object, which ends with a whole log entry.
fn count_for_object(changes: &[Arc<SavedChange>]) -> usize {
    let mut count = 0;
    let mut bytes = 0;
    for entry in changes.chunk_by(|a, b| a.log_index() == b.log_index()) {
        count += entry.len();
        bytes += entry.iter().map(|change| change.bytes()).sum::<usize>();
        if bytes >= BLOB_BYTES_MAX {
            break;
        }
    }
    count
}

fn domain_keys_of(entries: &[JournalEntry]) -> Vec<u32> {
    let records = entries.iter().flat_map(|entry| &entry.records);
    let decoded = records.filter_map(|record| EncryptedRecord::decode(&*record.blob).ok());
    BTreeSet::from_iter(decoded.map(|record| record.epoch)).into_iter().collect()
}
