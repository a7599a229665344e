//! What the requests RestoreStoredKey will do to the records of a backup, for the statement that the
//! operators confirm. A stored key depends on its parent and on the other holders of its name, so
//! the preview takes all requests together.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_seal::Keyring;
use conclave_store::View;

use super::restore_key::RestoreKey;
use super::restore_stored_key::{RestoreStoredKey, name_rank};
use crate::engine::cache::Cache;
use crate::engine::reads::Reads;
use crate::engine::response::RestoreEffect;
use crate::model::stored_key::{StoredKeyId, StoredKeyRecord, deletion_ms_after};
use crate::operations::prelude::*;
use crate::operations::stored_keys::is_readable;

/// Why a saved state of a stored key is skipped.
pub const OTHER_VALUE: &str = "the journal has another value for the stored key with this id";
/// The preview writes nothing, so any time marks a destruction.
const ANY_TIME_MS: u64 = 1;

/// Collects the saved parents, and then judges the stored keys.
pub struct StoredKeyPreview<'a> {
    view: &'a dyn View,
    keyring: &'a Keyring,
    requests: Vec<RestoreStoredKey>,
    /// Each parent, with its record after its RestoreKey if the journal has it.
    parents: BTreeMap<KeyId, Option<Arc<KeyRecord>>>,
}

/// The stored keys in the statement for the operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredKeySummary {
    /// The number of stored keys that the backup lacks.
    pub created: usize,
    /// The number of stored keys that get a newer state, name or attribute.
    pub changed: usize,
    /// The stored keys that come back although no version of their parent decrypts them. They keep
    /// their names, so that no client takes them for missing and creates another key.
    pub unreadable: Vec<StoredKeyId>,
    /// The number of stored keys whose parent needs a key store, so that no preview can decrypt them.
    pub unchecked: usize,
    /// The stored keys that become readable although the backup's history may have deleted them. A
    /// deletion leaves no tombstone, so it looks like a stored key that an earlier restore left out.
    pub maybe_deleted: Vec<StoredKeyId>,
    /// The stored keys that stay out, because the domain has destroyed their parent.
    pub orphaned: Vec<StoredKeyId>,
    /// The stored keys that end up without their name.
    pub lost_names: Vec<LostName>,
    /// The stored keys that stay in the repository, each with the reason.
    pub skipped: BTreeMap<StoredKeyId, String>,
    /// For each restored stored key, the time of the last change that is not undone.
    pub changed_until_ms: BTreeMap<StoredKeyId, u64>,
}

/// A name that two stored keys of one parent have had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostName {
    /// The contested name.
    pub name: String,
    /// The stored key that got the name earlier, and can now be found only by its id.
    pub loser: StoredKeyId,
    /// The stored key that has the name after the restore.
    pub winner: StoredKeyId,
}

impl<'a> StoredKeyPreview<'a> {
    /// `view` has the records of the backup.
    pub fn new(view: &'a dyn View, keyring: &'a Keyring, requests: Vec<RestoreStoredKey>) -> Self {
        let parents = requests.iter().map(|request| (request.last.parent, None)).collect();
        Self { view, keyring, requests, parents }
    }

    /// Takes note of a saved key, if it is a parent. See [`RestoreKey::preview`] for `regions`.
    ///
    /// # Errors
    /// [`DecideError`] if a record cannot be read.
    pub fn add_key(
        &mut self,
        key: &RestoreKey,
        regions: Option<&[String]>,
    ) -> Result<(), DecideError> {
        if let Some(parent) = self.parents.get_mut(&key.id()) {
            *parent = key.preview_record(self.view, self.keyring, regions)?.map(Arc::new);
        }
        Ok(())
    }

    /// Judges the stored keys, after all saved keys were added. `backup_ms` is the cluster time of
    /// the backup.
    ///
    /// # Errors
    /// [`DecideError`] if a record cannot be read.
    pub fn finish(self, backup_ms: u64) -> Result<StoredKeySummary, DecideError> {
        let cache = Cache::new();
        let mut reads = Reads::new(self.view, self.keyring, &cache, "");
        let mut summary = StoredKeySummary::default();
        let mut restored = BTreeMap::new();
        for request in &self.requests {
            let restore = request.merge(&mut reads, ANY_TIME_MS)?;
            let StoredKeyRecord { id, parent, dates, .. } = restore.merged;
            let parent = match self.parents.get(&parent) {
                Some(Some(saved)) => Some(Arc::clone(saved)),
                _ => reads.key(parent)?,
            };
            let Some(parent) = parent else {
                match request.judge_missing_parent(&mut reads)? {
                    Ok(_) => summary.orphaned.push(id),
                    Err(refusal) => _ = summary.skipped.insert(id, refusal.to_string()),
                }
                continue;
            };
            summary.created += usize::from(restore.effect() == RestoreEffect::Created);
            summary.changed += usize::from(restore.effect() == RestoreEffect::Extended);
            if restore.effect() == RestoreEffect::Created
                && !restore.merged.is_destroyed()
                && deletion_ms_after(dates.created_ms) <= backup_ms
            {
                summary.maybe_deleted.push(id);
            }
            if restore.has_other_value {
                summary.skipped.insert(id, OTHER_VALUE.to_owned());
            } else if !request.only_adds || restore.effect() == RestoreEffect::Created {
                summary.changed_until_ms.insert(id, dates.changed_ms);
            }
            // Deleted material comes back with its next import.
            if parent.store.is_some() {
                summary.unchecked += 1;
            } else if parent.has_all_material() && !is_readable(&parent, &restore.merged) {
                summary.unreadable.push(id);
            }
            restored.insert(id, restore.merged);
        }
        let only_adds = self.requests.iter().any(|request| request.only_adds);
        summary.lost_names = find_lost_names(&mut reads, &restored, only_adds)?;
        Ok(summary)
    }
}

fn find_lost_names(
    reads: &mut Reads<'_>,
    restored: &BTreeMap<StoredKeyId, StoredKeyRecord>,
    only_adds: bool,
) -> Result<Vec<LostName>, DecideError> {
    let mut claims = BTreeMap::<_, Vec<_>>::new();
    for stored in restored.values() {
        if let Some(name) = stored.held_name() {
            claims.entry((stored.parent, name)).or_default().push(name_rank(stored));
        }
    }
    let mut lost = Vec::new();
    for ((parent, name), mut ranks) in claims {
        let holder = reads.holder_of_name(parent, name)?;
        let keeper = holder.as_ref().filter(|_| only_adds).map(|it| it.id);
        ranks.extend(holder.filter(|it| !restored.contains_key(&it.id)).as_ref().map(name_rank));
        ranks.sort_unstable_by_key(|rank| (Some(rank.1) == keeper, *rank));
        let Some((_, winner)) = ranks.pop() else { continue };
        for (_, loser) in ranks {
            lost.push(LostName { name: name.to_owned(), loser, winner });
        }
    }
    Ok(lost)
}
