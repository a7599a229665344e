//! What one round of the leader saves, and the objects that it becomes.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_api::error::{RequestError, unavailable};
use conclave_backup::{CHANGES_FORMAT, EncodedObject, JOURNAL_FORMAT, Manifest, OBJECT_BYTES_MAX};
use conclave_kms::journal::{UnsavedKeys, read_confirmed_object, read_unsaved};
use conclave_proto::record::{
    ConfirmedObject, EncryptedRecord, JournalContent, JournalEntry, SavedChain,
};
use conclave_store::{RecordId, SavedChange, View, public};
use prost::Message;

use crate::hosted::HostedDomain;
use crate::key_journal::JournalTerms;
use crate::links::leader::is_open_leader;

/// The records in one object. The rest of the limit is room for the last key or log entry.
const BLOB_BYTES_MAX: usize = OBJECT_BYTES_MAX as usize / 4;

/// What a round has read from one view of the records.
pub(super) struct Batch {
    pub(super) terms: JournalTerms,
    pub(super) is_base_recorded: bool,
    pub(super) previous: ConfirmedObject,
    pub(super) unsaved: UnsavedKeys,
    /// The fields that all objects of the round share.
    content: JournalContent,
    /// The confirmed chain, if it is intact and `changes` continue it.
    chain: Option<SavedChain>,
    changes: Vec<Arc<SavedChange>>,
    /// An older backup would leave a gap.
    base_index_min: u64,
}

/// The objects of a round that are still to be signed.
pub(super) struct PlannedObjects<'a> {
    batch: &'a Batch,
    base: &'a Manifest,
    keys: &'a [JournalEntry],
    changes: &'a [Arc<SavedChange>],
    /// The last signed object, and the end of the chain with it.
    last: ConfirmedObject,
}

/// Frees the changes that no leader will need.
pub(super) fn forget_saved_changes(hosted: &HostedDomain) -> Result<(), RequestError> {
    let view = hosted.replica.view();
    if view.changes().since(0).next().is_none() {
        return Ok(());
    }
    let saved_index = match JournalTerms::read(&view)? {
        Some(terms) => terms.read_chain(&view)?.map_or(0, |chain| chain.log_index),
        None => view.applied().0,
    };
    view.changes().forget(saved_index);
    Ok(())
}

impl Batch {
    /// `None` unless the journal is on, and this node is the open leader. The markers begin after
    /// the marker `after`.
    pub(super) fn read(
        hosted: &HostedDomain,
        after: Option<&RecordId>,
    ) -> Result<Option<Self>, RequestError> {
        if !is_open_leader(hosted) {
            return Ok(None);
        }
        let now_ms = hosted.best_time_ms();
        let view = hosted.replica.view();
        let Some(terms) = JournalTerms::read(&view)? else { return Ok(None) };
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
            content.time_ms = view.state().time().0;
            content.operator_key =
                public::read_bytes(&view, public::OPERATOR_KEY.id)?.unwrap_or_default();
            content.wrapped_domain_keys =
                public::read_bytes(&view, public::DOMAIN_KEYS.id)?.unwrap_or_default();
        }
        let confirmed = terms.read_chain(&view)?;
        let damage = confirmed.and_then(|chain| chain.damage);
        let buffer = view.changes();
        let chain =
            confirmed.filter(|it| damage.is_none() && buffer.complete_after() <= it.log_index);
        let base_index_min = match chain {
            Some(chain) => chain.first_index,
            None => buffer.complete_after().max(damage.map_or(0, |it| it.log_index + 1)),
        };
        let unsaved = read_unsaved(&view, after, BLOB_BYTES_MAX);
        Ok(Some(Self {
            is_base_recorded: terms.is_recorded(&view)?,
            terms,
            previous: read_confirmed_object(&view)?.unwrap_or_default(),
            unsaved: unsaved
                .map_err(|error| unavailable(format!("cannot read the records: {error}")))?,
            content,
            chain,
            changes: buffer.since(chain.map_or(0, |it| it.log_index)).cloned().collect(),
            base_index_min,
        }))
    }

    /// Whether the round has nothing to write or to confirm.
    pub(super) fn is_empty(&self) -> bool {
        self.unsaved.is_empty()
            && (self.chain.is_some() || !self.terms.base.continuous)
            && !self.changes.iter().any(|change| change.is_essential())
    }

    /// Whether `backup` can be the base of this round.
    pub(super) fn continues(&self, backup: &Manifest) -> bool {
        self.terms.accepts(backup) && backup.log_index >= self.base_index_min
    }

    /// Begins a new chain at `base`, unless the confirmed one goes on.
    pub(super) fn plan_objects<'a>(&'a self, base: &'a Manifest) -> PlannedObjects<'a> {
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
    pub(super) fn sign_next(
        &mut self,
        hosted: &HostedDomain,
    ) -> Result<Option<EncodedObject>, RequestError> {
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
        let object = hosted.with_keyring(|keyring| {
            // A restore with the present operator shares refuses an older identity key.
            let identity = &self.batch.terms.operator.identity;
            let keyring = keyring.filter(|it| it.identity_key().keys() == identity)?;
            Some(EncodedObject::new(&content, |message| keyring.identity_key().sign(message)))
        });
        let object = object.ok_or_else(|| unavailable("this node lacks the newest keys"))?;
        self.last.name = object.name.to_string();
        Ok(Some(object))
    }

    /// The record to commit once all objects were read back.
    pub(super) fn into_confirmation(self) -> ConfirmedObject {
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
