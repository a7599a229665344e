//! RestoreStoredKey: adds what the journal has of one stored key to a recovered domain.
//!
//! The stored key gets its newest state, name and attributes, but never another value. Commit the
//! request after the RestoreKey of its parent. The order among stored keys does not matter, because
//! a contested name goes to the stored key that got it last. The quota does not apply.

use conclave_audit::parameters::CREATED;

use super::saved_stored_key::SavedStoredKey;
use crate::engine::reads::Reads;
use crate::engine::request::{Request, RequestKind};
use crate::engine::response::RestoreEffect;
use crate::model::stored_key::{StoredKeyId, StoredKeyRecord, state_name};
use crate::operations::prelude::*;
use crate::operations::stored_keys::describe_stored_key;

/// The saved states of one stored key.
#[derive(Debug)]
pub struct RestoreStoredKey {
    /// In the order of their objects.
    older: Vec<StoredKeyRecord>,
    pub(super) last: StoredKeyRecord,
    pub(super) only_adds: bool,
}

/// The stored key of the backup, and the record to write instead.
pub(super) struct MergedStoredKey {
    own: Option<StoredKeyRecord>,
    pub(super) merged: StoredKeyRecord,
    /// Whether a saved state has another value, which then exists only in the repository. Ids
    /// derive from request ids, so a request that was repeated in two histories causes this.
    pub(super) has_other_value: bool,
}

impl RestoreStoredKey {
    /// Takes all saved states, oldest first. `None` unless they are of exactly one stored key.
    pub fn new(saved: Vec<SavedStoredKey>) -> Option<Self> {
        let mut older: Vec<_> = saved.into_iter().map(|it| it.stored).collect();
        let last = older.pop()?;
        older.iter().all(|it| it.id == last.id).then_some(Self { older, last, only_adds: false })
    }

    /// With `only_adds`, each stored key of the domain keeps its state, its name and its attributes.
    #[must_use]
    pub fn only_adding(self, only_adds: bool) -> Self {
        Self { only_adds, ..self }
    }

    /// Merges without regard to the holder of the name. A repetition changes nothing.
    pub(super) fn merge(
        &self,
        reads: &mut Reads<'_>,
        now_ms: u64,
    ) -> Result<MergedStoredKey, DecideError> {
        let own = reads.stored_key(self.last.id)?;
        let first = own.as_ref().unwrap_or(&self.last);
        let all = self.older.iter().chain([&self.last]);
        let (saved, others): (Vec<_>, Vec<_>) = all.partition(|it| it.has_value_of(first));
        let has_other_value = !others.is_empty();
        if let Some(merged) = own.clone().filter(|_| self.only_adds) {
            return Ok(MergedStoredKey { own, merged, has_other_value });
        }
        let states = || [first].into_iter().chain(saved.iter().copied());
        // Of two states from the same time, the later one in the journal counts.
        let mut merged = states().max_by_key(|it| it.dates.changed_ms).unwrap_or(first).clone();
        merged.is_unsaved &= saved.is_empty();
        states().for_each(|state| merged.catch_up_with(state));
        if merged.is_destroyed() {
            // A destruction from the journal gets a whole waiting period, so it removes nothing now.
            let is_current = |own: &&StoredKeyRecord| {
                own.is_destroyed() && own.dates.changed_ms == merged.dates.changed_ms
            };
            let known_ms = own.as_ref().filter(is_current).map(|own| own.dates.destroyed_ms);
            merged.dates.destroyed_ms = known_ms.unwrap_or(now_ms);
        }
        Ok(MergedStoredKey { own, merged, has_other_value })
    }

    /// `Destroyed` if the parent has a tombstone. Refuses if the domain has never had the parent.
    pub(super) fn judge_missing_parent(
        &self,
        reads: &mut Reads<'_>,
    ) -> Result<Result<RestoreEffect, Refusal>, DecideError> {
        let parent = self.last.parent;
        Ok(match reads.tombstone(parent)? {
            Some(_) => Ok(RestoreEffect::Destroyed),
            None => Err(StoredKeyRefusal::NoParent { parent: parent.to_string() }.into()),
        })
    }
}

impl MergedStoredKey {
    pub(super) fn effect(&self) -> RestoreEffect {
        match &self.own {
            None => RestoreEffect::Created,
            Some(own) if *own == self.merged => RestoreEffect::Unchanged,
            Some(_) => RestoreEffect::Extended,
        }
    }
}

impl From<RestoreStoredKey> for Request {
    fn from(restore: RestoreStoredKey) -> Self {
        Self::internal(RequestKind::Scheduled(Box::new(restore)))
    }
}

impl Operation for RestoreStoredKey {
    fn action(&self) -> Action {
        Action::RestoreStoredKey
    }

    /// Only the record of the parent tells its account, and so its ARN.
    fn describe(&self, _: &mut AuditFields<'_>) {}
}

impl ReadOperation for RestoreStoredKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        txn.entry.decided_by = vec!["recovery".to_owned()];
        txn.require(Feature::StoredKeys)?;
        let mut restore = self.merge(&mut txn.reads, txn.now_ms)?;
        describe_stored_key(txn, &restore.merged);
        let Some(parent) = txn.reads.key(restore.merged.parent)? else {
            let effect = self.judge_missing_parent(&mut txn.reads)??;
            return Ok(Response::RestoredStoredKey { effect, has_other_value: false });
        };
        txn.add_resource(txn.key_arn(&parent));
        settle_name(txn, &mut restore.merged, self.only_adds)?;
        let effect = restore.effect();
        let MergedStoredKey { own, merged, has_other_value } = restore;
        if effect != RestoreEffect::Unchanged {
            txn.put_stored_key(own.as_ref(), &merged)?;
        }
        txn.add_parameter("State", state_name(merged.state).to_owned());
        for (flag, is_set) in [
            (CREATED, own.is_none()),
            ("Destroyed", merged.is_destroyed()),
            ("MaterialLeftOut", has_other_value),
        ] {
            if is_set {
                txn.add_parameter(flag, "true".to_owned());
            }
        }
        Ok(Response::RestoredStoredKey { effect, has_other_value })
    }
}

/// Of two stored keys with one name, the greater keeps it.
pub(super) fn name_rank(stored: &StoredKeyRecord) -> (u64, StoredKeyId) {
    (stored.named_ms, stored.id)
}

/// Takes the name from its present holder, or from `merged`. The loser keeps its time of change, so
/// that its own saved state still applies.
fn settle_name(
    txn: &mut TxnBuilder<'_>,
    merged: &mut StoredKeyRecord,
    only_adds: bool,
) -> Result<(), DecideError> {
    let Some(name) = merged.held_name() else { return Ok(()) };
    let holder = txn.reads.holder_of_name(merged.parent, name)?;
    let Some(holder) = holder.filter(|holder| holder.id != merged.id) else { return Ok(()) };
    if only_adds || name_rank(&holder) > name_rank(merged) {
        merged.name.clear();
        txn.add_parameter("NameKeptBy", holder.id.to_string());
        return Ok(());
    }
    txn.add_parameter("NameTakenFrom", holder.id.to_string());
    let nameless = StoredKeyRecord { name: String::new(), ..holder.clone() };
    txn.put_stored_key(Some(&holder), &nameless)
}
