//! Works out what each salvaged key and stored key adds, for the statement to the operators.

use std::collections::BTreeSet;

use conclave_kms::journal::{RestoreEffect, Reviver, StoredKeyPreview};
use conclave_kms::residency::Rules;
use conclave_pki::RegionName;
use conclave_proto::record::JournalEntry;
use conclave_seal::Keyring;
use conclave_seal::membership::Placement;
use conclave_store::{Kind, RecordId};

use crate::error::{PlanError, UNREADABLE_KEYS};
use crate::restore::source::Source;
use crate::restore::summary::{JournalSummary, KeySummary, SkippedKey};
use crate::staged::{UNFIT_MATERIAL, group_keys, group_stored_keys};

/// Decides each `RestoreKey` and `RestoreStoredKey` as the recovered node will, without a commit.
pub(crate) struct Preview<'a> {
    /// Has the blobs of the keys.
    pub(crate) source: Source<'a>,
    pub(crate) keyring: &'a Keyring,
    pub(crate) add_region: Option<&'a RegionName>,
    pub(crate) only_adds: bool,
    /// Whether destroyed keys come back.
    pub(crate) revives: bool,
}

/// What the repository tells about the salvaged keys, apart from their own records.
#[derive(Default)]
pub(crate) struct SavedContext {
    /// The time of each entry.
    pub(crate) saved_ms: Vec<u64>,
    /// The records of the keys and stored keys that some history has destroyed.
    pub(crate) deleted: BTreeSet<RecordId>,
    /// The residency rules of the histories.
    pub(crate) rules: Vec<Rules>,
}

impl Preview<'_> {
    pub(crate) fn add_keys(
        &self,
        entries: &[JournalEntry],
        context: &SavedContext,
        summary: &mut JournalSummary,
    ) -> Result<(), PlanError> {
        let records = self.source.records;
        let regions = self.regions()?;
        let mut requests = Vec::new();
        for states in group_stored_keys(entries) {
            let request = states.to_request(self.keyring, self.only_adds);
            requests.push(request.map_err(|_| UNREADABLE_KEYS)?);
        }
        let mut stored_keys = StoredKeyPreview::new(records, self.keyring, requests);
        for states in group_keys(entries) {
            let restore =
                states.to_request(self.keyring, self.only_adds).map_err(|_| UNREADABLE_KEYS)?;
            let restore = restore.revived_by(self.revives.then(Reviver::default));
            let key_id = states.id.to_string();
            stored_keys.add_key(&restore, regions.as_deref()).map_err(|_| UNREADABLE_KEYS)?;
            let preview = restore.preview(records, self.keyring, regions.as_deref());
            let restored = match preview.map_err(|_| UNREADABLE_KEYS)? {
                Ok(restored) => restored,
                Err(refusal) => {
                    summary.skipped.push(SkippedKey { key_id, reason: refusal.to_string() });
                    continue;
                }
            };
            if restored.has_unfit_material {
                let reason = UNFIT_MATERIAL.to_owned();
                summary.skipped.push(SkippedKey { key_id: key_id.clone(), reason });
            } else if restored.effect != RestoreEffect::Destroyed {
                summary.change_times_ms.insert(key_id.clone(), restore.change_times_ms());
            }
            summary.withheld.extend(restored.has_withheld_material.then(|| key_id.clone()));
            let is_new = match restored.effect {
                RestoreEffect::Created => true,
                RestoreEffect::Extended => false,
                RestoreEffect::Unchanged => continue,
                RestoreEffect::Destroyed => {
                    summary.destroyed.push(key_id);
                    continue;
                }
            };
            let is_destroyed =
                context.deleted.contains(&RecordId::new(Kind::Key, *states.id.bytes()));
            if restored.has_deleted_material || is_destroyed {
                summary.undeleted.push(key_id.clone());
            }
            let rules = restore.find_missing_rules(records, self.keyring, &context.rules);
            let rules = Some(rules.map_err(|_| UNREADABLE_KEYS)?).filter(|it| !it.is_empty());
            summary.missing_rules.extend(rules.map(|rules| (key_id.clone(), rules)));
            for object in restored.objects.iter().map(|used| used.describe()) {
                if !summary.store_objects.contains(&object) {
                    summary.store_objects.push(object);
                }
            }
            summary.missing_accounts.extend(restored.missing_account);
            summary.keys.push(KeySummary {
                key_id,
                is_new,
                aliases: if is_new { restore.aliases() } else { Vec::new() },
                is_replayed: false,
                is_disabled: restored.is_disabled,
                is_rotation_undone: restored.is_rotation_undone,
                versions: restored.versions,
                saved_ms: context.saved_ms[states.last_position],
            });
        }
        let source_ms = self.source.time_ms;
        summary.stored_keys = stored_keys.finish(source_ms).map_err(|_| UNREADABLE_KEYS)?;
        for id in summary.stored_keys.changed_until_ms.keys() {
            let record = RecordId::new(Kind::StoredKey, *id.bytes());
            if context.deleted.contains(&record) && records.state().digest(&record).is_none() {
                summary.undeleted.push(id.to_string());
            }
        }
        for (id, reason) in &summary.stored_keys.skipped {
            summary.skipped.push(SkippedKey { key_id: id.to_string(), reason: reason.clone() });
        }
        Ok(())
    }

    /// The allowed regions after the recovery. `None`: every region.
    fn regions(&self) -> Result<Option<Vec<String>>, PlanError> {
        let Some(placement) = Placement::read(self.source.records) else { return Ok(None) };
        let added = self.add_region.map(AsRef::<str>::as_ref);
        Ok(Some(match added.filter(|added| !placement.allows(added)) {
            Some(added) => placement.with_region(added)?.to_record().regions,
            None => placement.to_record().regions,
        }))
    }
}
