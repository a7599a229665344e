//! The state's part of continuous backup: it notes each [`SavedChange`], and replays one.

use std::sync::Arc;

use conclave_proto::Feature;

use crate::command::StateUpdate;
use crate::tables::idempotency::StoredResponse;
use crate::txn::body::CheckedEntry;
use crate::txn::write::CheckedWrite;
use crate::{
    ApplyEffects, LogIndex, RecordId, ReplayError, SavedChange, Saving, State, Write, WriteOp,
    public,
};

impl State {
    /// A hash over the records that are [always saved](Saving::Always), with their parents. Unlike the
    /// state digest, it ignores last uses, and is known after each txn.
    pub fn checksum(&self) -> u64 {
        self.records.checksum()
    }

    /// The index of the last [essential](SavedChange::is_essential) change. 0 below the feature level
    /// of continuous backup.
    pub fn last_change(&self) -> LogIndex {
        self.last_change
    }

    /// Applies a change offline, and skips the log entries before it. Its audit entry continues this
    /// state's chain, under a new index.
    ///
    /// # Errors
    /// Unless the records are those of the change's own domain, both before and after it.
    pub fn replay(&mut self, change: &SavedChange) -> Result<ApplyEffects, ReplayError> {
        let log_index = change.revision.log_index;
        let error = ReplayError { log_index };
        if log_index < self.applied || change.checksum_before != self.checksum() {
            return Err(error);
        }
        let audit = CheckedEntry::parse(Some(change.audit.clone())).map_err(|_| error)?;
        let writes = change.writes.iter().map(|it| CheckedWrite::new(it.clone(), &[])).collect();
        self.applied = log_index;
        self.time = self.time.max(change.time);
        let mut effects = ApplyEffects::default();
        let update = StateUpdate { writes, uses: Vec::new(), audit };
        self.apply_update(change.revision, change.txn, update, &mut effects);
        let table = &mut self.idempotency_keys;
        if let Some((key, response)) = change.retry.clone()
            && table.get(&key).is_none()
            && table.newest().is_none_or(|newest| newest.revision < change.revision)
        {
            table.insert(
                key,
                StoredResponse { revision: change.revision, time: self.time, response },
            );
        }
        if change.checksum == self.checksum() { Ok(effects) } else { Err(error) }
    }

    /// Takes the writes of the txn that was just applied, and returns those to save.
    pub(crate) fn note_writes(&mut self, writes: &[(RecordId, Option<Arc<[u8]>>)]) -> Vec<Write> {
        if writes.is_empty() || !Feature::ContinuousBackup.is_in(self.feature_level) {
            return Vec::new();
        }
        if writes.iter().any(|(record, _)| Saving::of(record) == Saving::Always) {
            self.last_change = self.applied;
        }
        if self.digest(&public::JOURNAL_SETTINGS.id).is_none() {
            return Vec::new();
        }
        let mut saved = Vec::with_capacity(writes.len());
        for (record, blob) in writes.iter().filter(|it| Saving::of(&it.0) != Saving::Never) {
            let op = match blob {
                Some(blob) => WriteOp::Put { blob: blob.to_vec(), parent: self.parent(record) },
                None => WriteOp::Delete,
            };
            saved.push(Write { record: *record, op });
        }
        saved
    }
}
