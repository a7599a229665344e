//! RestoreKey: adds what the journal has of one key to a recovered domain.
//!
//! An existing key gains only versions. A missing key comes back disabled, because its policy may
//! have been tightened after the save. The quota of keys does not apply: no limit is worth a key.
//! A destroyed key stays destroyed, unless the share holders *revive* it.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_audit::annotation::policy_digest;
use conclave_audit::erasure::ERASURE_UNDONE;
use conclave_audit::parameters::{CREATED, OPERATORS, REVIVED_BY, VERSIONS_RESTORED};
use conclave_planted_bugs::Bug;
use conclave_proto::record;
use conclave_seal::Keyring;
use conclave_store::{ChildSet, Kind, View};

use super::merge::MergedKey;
use super::restore_account::restore_account;
use super::saved_key::SavedKey;
use crate::engine::cache::Cache;
use crate::engine::reads::erasure::unwatched_until;
use crate::engine::reads::{
    ALIASES_MAX, Reads, key_policy_record_id, key_record_id, tombstone_record_id,
};
use crate::engine::request::{Request, RequestKind};
use crate::engine::response::{RestoreEffect, RestoredKey};
use crate::model::account::suspension::suspended_since_ms;
use crate::model::key_ref::AliasName;
use crate::model::records::{AliasRecord, EditableKey, KeyPolicyRecord, Rotation};
use crate::model::refusal::journal::JournalRefusal;
use crate::model::replication::CopyId;
use crate::model::residency::{Regions, Rules};
use crate::model::spec::VERSIONS_MAX;
use crate::operations::key_stores::restore_objects;
use crate::operations::prelude::*;
use crate::operations::replication::{check_changeable, save_key, save_new_key};

/// The saved states of one key. Commit the request after the txn of a recovery.
#[derive(Debug)]
pub struct RestoreKey {
    /// Oldest first.
    older: Vec<SavedKey>,
    /// Gives a missing key its properties, its policy and its aliases.
    newest: SavedKey,
    only_adds: bool,
    reviver: Option<Reviver>,
}

/// Who brings a key back in spite of its tombstone, for the log of the key's account.
#[derive(Clone, Debug, Default)]
pub struct Reviver {
    /// The caller of the import.
    pub principal: String,
    /// The numbers of the operator shares that have signed it.
    pub shares: String,
}

/// The backup's key, and the key to write instead. `merged` is `None` for a destroyed key.
struct PlannedRestore {
    own: Option<Arc<KeyRecord>>,
    merged: Option<EditableKey>,
    result: RestoredKey,
}

impl RestoreKey {
    /// Takes all saved states of a key, oldest first. `None` unless they are of exactly one key.
    pub fn new(mut saved: Vec<SavedKey>) -> Option<Self> {
        let newest = saved.pop()?;
        saved.iter().all(|it| it.id() == newest.id()).then_some(Self {
            older: saved,
            newest,
            only_adds: false,
            reviver: None,
        })
    }

    /// With `only_adds`, material that the domain has deleted stays deleted.
    #[must_use]
    pub fn only_adding(self, only_adds: bool) -> Self {
        Self { only_adds, ..self }
    }

    /// With a `reviver`, a destroyed key comes back too.
    #[must_use]
    pub fn revived_by(self, reviver: Option<Reviver>) -> Self {
        Self { reviver, ..self }
    }

    /// The names of the saved aliases, which a missing key gets if they are free.
    pub fn aliases(&self) -> Vec<String> {
        self.newest.aliases.iter().map(|alias| alias.name.clone()).collect()
    }

    /// The times of the audit entries that have made the saved key and its versions.
    pub fn change_times_ms(&self) -> BTreeSet<u64> {
        let mut times_ms = BTreeSet::new();
        for key in self.states() {
            times_ms.insert(key.created_ms);
            times_ms.extend(key.all_versions().flat_map(|it| [it.created_ms, it.rotated_ms]));
        }
        times_ms
    }

    /// What the request would do to the records of a backup, apart from the aliases. Reads keys,
    /// tombstones, accounts, the residency rules and public records. `regions` replaces the allowed regions.
    ///
    /// # Errors
    /// [`DecideError`] if a record cannot be read. The inner error says why the key is skipped.
    pub fn preview(
        &self,
        view: &dyn View,
        keyring: &Keyring,
        regions: Option<&[String]>,
    ) -> Result<Result<RestoredKey, Refusal>, DecideError> {
        Ok(self.plan_offline(view, keyring, regions)?.map(|planned| planned.result))
    }

    /// The residency rules that have pinned the key, and would not pin it in this domain. `saved` has
    /// the rules of the other histories.
    ///
    /// # Errors
    /// [`DecideError`] if the rules cannot be read.
    pub fn find_missing_rules(
        &self,
        view: &dyn View,
        keyring: &Keyring,
        saved: &[Rules],
    ) -> Result<BTreeSet<String>, DecideError> {
        let key = &self.newest.key;
        let pins = key.copies.as_ref().map(|it| it.pins.clone()).unwrap_or_default();
        let mut names = pins.clone();
        let pinning = saved.iter().flat_map(Rules::iter).filter(|it| it.pins(key.id, &key.tags));
        names.extend(pinning.map(|rule| rule.name().to_owned()));
        if !names.is_empty() {
            let own = Reads::new(view, keyring, &Cache::new(), "").residency()?;
            names
                .retain(|name| !own.get(name).is_some_and(|it| it.binds(key.id, &key.tags, &pins)));
        }
        Ok(names)
    }

    pub(super) fn id(&self) -> KeyId {
        self.newest.id()
    }

    /// The key that the request would leave. `None` if it is skipped or destroyed.
    pub(super) fn preview_record(
        &self,
        view: &dyn View,
        keyring: &Keyring,
        regions: Option<&[String]>,
    ) -> Result<Option<KeyRecord>, DecideError> {
        let merged = self.plan_offline(view, keyring, regions)?.ok().and_then(|it| it.merged);
        let key = merged.map(|merged| KeyRecord::decode(&merged.encode())).transpose();
        key.map_err(|source| DecideError::Record { record: key_record_id(self.id()), source })
    }

    fn plan_offline(
        &self,
        view: &dyn View,
        keyring: &Keyring,
        regions: Option<&[String]>,
    ) -> Result<Result<PlannedRestore, Refusal>, DecideError> {
        let cache = Cache::new();
        // Only the ids of named records depend on the account.
        let mut reads = Reads::new(view, keyring, &cache, "");
        let regions = match regions {
            Some(regions) => regions.iter().cloned().collect(),
            None => reads.allowed_regions()?,
        };
        self.plan(&mut reads, &regions)
    }

    fn plan(
        &self,
        reads: &mut Reads<'_>,
        regions: &Regions,
    ) -> Result<Result<PlannedRestore, Refusal>, DecideError> {
        let saved = &self.newest.key;
        let own = reads.key(saved.id)?;
        let mut result = RestoredKey::new(saved.id, RestoreEffect::Destroyed);
        let mut tombstone = None;
        if own.is_none() {
            tombstone = reads.tombstone(saved.id)?;
            if let Some(tombstone) = &tombstone {
                if self.reviver.is_none() && self.is_ended_by(tombstone) {
                    return Ok(Ok(PlannedRestore { own, merged: None, result }));
                }
                // The old grants would apply again, and the pending deletions would never finish.
                let grants = ChildSet::new(key_record_id(saved.id), Kind::Grant);
                if !reads.children(grants, 1).is_empty()
                    || reads.unguarded_count_stored_keys(saved.id) > 0
                {
                    return Ok(Err(JournalRefusal::DestructionUnfinished.into()));
                }
            }
            if let Some(id) = saved.account.further() {
                match reads.account(id)? {
                    None => result.missing_account = Some(id.to_string()),
                    Some(account) => {
                        if let Err(refusal) = self.check_account(&account) {
                            return Ok(Err(refusal.into()));
                        }
                    }
                }
            }
            let pins = saved.copies.as_ref().map(|it| it.pins.clone()).unwrap_or_default();
            let rules = reads.residency()?;
            if let Err(refusal) = rules.check_restored_key(saved.id, &saved.tags, &pins, regions) {
                return Ok(Err(refusal.into()));
            }
        }
        let MergedKey { mut stored, added, has_unfit_material, .. } =
            MergedKey::new(own.as_deref(), &self.older, &self.newest, self.only_adds);
        let is_salvaged = own.is_none() && self.reviver.is_none();
        if is_salvaged && self.service().is_some() && saved.state == KeyState::Enabled {
            stored.set_state(KeyState::Enabled);
        }
        if let Some((copies, tombstone)) = stored.copies.as_mut().zip(tombstone) {
            copies.add_former_ids(tombstone.copy_ids.into_iter().map(CopyId));
        }
        result.has_deleted_material = self.gains_deleted_material(own.as_deref(), &stored);
        let held = stored.material_ids();
        result.has_withheld_material = !has_unfit_material
            && self.states().flat_map(KeyRecord::all_versions).any(|saved| {
                let is_listed = stored.all_versions().any(|it| it.id == saved.id);
                saved.material.is_some() && is_listed && !held.contains(&saved.id)
            });
        result.effect = match &own {
            None => RestoreEffect::Created,
            Some(own) if *own.to_stored() == *stored => RestoreEffect::Unchanged,
            Some(_) => RestoreEffect::Extended,
        };
        result.versions = added;
        for used in self.states().flat_map(KeyRecord::objects) {
            result.objects.retain(|earlier| *earlier != used);
            result.objects.push(used);
        }
        result.has_unfit_material = has_unfit_material;
        result.is_disabled = stored.key_state() == Some(KeyState::Disabled)
            && own.as_ref().is_none_or(|own| own.state != KeyState::Disabled);
        let cannot_rotate =
            stored.external || stored.copies.is_some() || stored.versions() >= VERSIONS_MAX;
        result.is_rotation_undone = added > 0 && cannot_rotate && stored.is_rotation_undone();
        Ok(Ok(PlannedRestore { own, merged: Some(stored), result }))
    }

    /// To bring a removed account back would bring its trusts back too.
    fn check_account(&self, account: &record::Account) -> Result<(), JournalRefusal> {
        let closed = |state| JournalRefusal::AccountClosed { name: account.name.clone(), state };
        match (self.reviver.is_some(), account.removed) {
            (false, true) => Err(JournalRefusal::AccountUnusable { id: account.id.clone() }),
            (true, true) => Err(closed("removed")),
            (true, false) if suspended_since_ms(account).is_some() => Err(closed("suspended")),
            (_, false) => Ok(()),
        }
    }

    /// Whether `tombstone` is about each saved copy. A domain can get a new copy of a multi-region key
    /// after it has destroyed one, and only the other history may know of that.
    fn is_ended_by(&self, tombstone: &record::Tombstone) -> bool {
        let is_ended = |key: &KeyRecord| match key.copies.as_ref().map(|it| it.copy_id) {
            None | Some(CopyId::ORIGINAL) if tombstone.copy_ids.is_empty() => true,
            id => tombstone.copy_ids.contains(&id.unwrap_or(CopyId::ORIGINAL).0),
        };
        self.states().all(is_ended) || Bug::TombstoneHidesOtherCopies.is_active()
    }

    /// Whether `merged` has material that `own` lacks, and that some state shows as deleted.
    fn gains_deleted_material(&self, own: Option<&KeyRecord>, merged: &EditableKey) -> bool {
        let held =
            own.into_iter().flat_map(KeyRecord::all_versions).filter(|it| it.material.is_some());
        let held: BTreeSet<_> = held.map(|version| version.id).collect();
        let gained = merged.material_ids();
        let mut versions = self.states().chain(own).flat_map(KeyRecord::all_versions);
        versions.any(|it| {
            it.material.is_none()
                && !it.is_awaited
                && gained.contains(&it.id)
                && !held.contains(&it.id)
        }) && !Bug::DeletedMaterialUnnamed.is_active()
    }

    /// Oldest first.
    fn states(&self) -> impl Iterator<Item = &KeyRecord> {
        self.older.iter().chain([&self.newest]).map(|saved| &saved.key)
    }

    /// The service of a managed key, whose policy never changes.
    fn service(&self) -> Option<&str> {
        self.newest.aliases.iter().find_map(|alias| AliasName::service_in(&alias.name))
    }

    /// Writes a missing key with its policy, and returns the aliases that it does not get.
    fn create(
        &self,
        txn: &mut TxnBuilder<'_>,
        stored: &mut EditableKey,
    ) -> Result<Vec<String>, Abort> {
        let SavedKey { key, policy, aliases, .. } = &self.newest;
        restore_account(txn, &self.newest)?;
        match txn.reads.tombstone(key.id)? {
            Some(tombstone) => {
                txn.delete(tombstone_record_id(key.id));
                if let Some(erased) = tombstone.erased {
                    txn.add_parameter(ERASURE_UNDONE, erased.request_id);
                }
            }
            // The domain does not know where the key has been in its other history.
            None if txn.reads.has(Feature::Erasure)? => {
                txn.write_all(&[unwatched_until(txn.now_ms)]);
            }
            None => {}
        }
        txn.add_parameter(CREATED, "true".to_owned());
        txn.add_parameter("KeySpec", key.spec.name().to_owned());
        txn.add_parameter("KeyUsage", key.usage.name().to_owned());
        txn.add_parameter("Origin", key.origin().name().to_owned());
        for (name, value) in &key.tags {
            txn.add_parameter(&format!("Tag.{name}"), value.clone());
        }
        match policy {
            Some(KeyPolicyRecord { text, .. }) => {
                let record = key_policy_record_id(key.id);
                txn.put_child(key_record_id(key.id), record, &KeyPolicyRecord::encode(text));
                txn.add_parameter("PolicySha256", policy_digest(text));
                txn.annotations.add_policy(text);
            }
            None => {
                let policy = txn.cache.default_key_policy(&txn.domain_of(key.account));
                txn.annotations.add_default_policy(&policy.text, policy.digest());
            }
        }
        let mut taken = Vec::new();
        for (position, alias) in aliases.iter().enumerate() {
            if position >= ALIASES_MAX as usize || !self.restore_alias(txn, alias)? {
                taken.push(alias.name.clone());
            }
        }
        // Each other copy costs two guards, like two aliases.
        let other_copies = key.copies.iter().flat_map(|copies| copies.other_copies()).count();
        let has_room = aliases.len() + 2 * other_copies <= ALIASES_MAX as usize;
        match key.copies.is_some() && has_room && is_changeable(txn, key)? {
            true => save_new_key(txn, stored)?,
            false => txn.put_new_key(key.id, stored)?,
        }
        Ok(taken)
    }

    /// Returns whether the alias was free.
    fn restore_alias(&self, txn: &mut TxnBuilder<'_>, alias: &AliasRecord) -> Result<bool, Abort> {
        let name = match AliasName::service_in(&alias.name) {
            Some(service) if self.is_of_other_principal(txn, service)? => return Ok(false),
            Some(service) => AliasName::of_service(service),
            None => match AliasName::parse(&alias.name) {
                Ok(name) => name,
                Err(_) => return Ok(false),
            },
        };
        if txn.reads.alias_in(alias.account, &name)?.is_some() {
            return Ok(false);
        }
        txn.add_resource(txn.domain_of(alias.account).alias_arn(&name));
        let record = txn.reads.name_id_in(alias.account, Kind::Alias, name.as_str());
        txn.put_child(key_record_id(alias.key), record, &alias.encode());
        Ok(true)
    }

    /// Whether the backup has `service` for a principal whom the key's policy would keep out.
    fn is_of_other_principal(
        &self,
        txn: &mut TxnBuilder<'_>,
        service: &str,
    ) -> Result<bool, DecideError> {
        let Some(service) = txn.reads.service(service)? else { return Ok(false) };
        let mut named = self.newest.policy.iter().flat_map(|saved| saved.policy.principals());
        Ok(named.all(|principal| principal.to_string() != service.principal))
    }
}

impl From<RestoreKey> for Request {
    fn from(restore: RestoreKey) -> Self {
        Self::internal(RequestKind::Scheduled(Box::new(restore)))
    }
}

impl Operation for RestoreKey {
    fn action(&self) -> Action {
        Action::RestoreKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        let key = &self.newest.key;
        audit.add_resource(key.account.domain(audit.domain).key_arn(key.id));
    }
}

impl ReadOperation for RestoreKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        txn.entry.decided_by = vec!["recovery".to_owned()];
        txn.require(Feature::KeyJournal)?;
        txn.add_resource(txn.key_arn(&self.newest.key));
        if let Some(Reviver { principal, shares }) = &self.reviver {
            txn.require(Feature::RevivedKeys)?;
            txn.add_parameter(REVIVED_BY, principal.clone());
            txn.add_parameter(OPERATORS, shares.clone());
        }
        let regions = txn.reads.allowed_regions()?;
        let PlannedRestore { own, merged, mut result } = self.plan(&mut txn.reads, &regions)??;
        txn.add_parameter(VERSIONS_RESTORED, result.versions.to_string());
        if result.has_unfit_material {
            txn.add_parameter("MaterialLeftOut", "true".to_owned());
        }
        if let Some(mut stored) = merged.filter(|_| result.effect != RestoreEffect::Unchanged) {
            restore_objects(txn, &self.newest.key, &result.objects)?;
            if result.versions > 0 {
                rotate(txn, &mut stored)?;
            }
            match own {
                None => result.taken_aliases = self.create(txn, &mut stored)?,
                // A change of the shared state could win over a newer state of another copy.
                Some(own) if own.versions() > 0 && is_changeable(txn, &own)? => {
                    save_key(txn, &own, &mut stored)?;
                }
                Some(_) => txn.put_key(&stored)?,
            }
        }
        Ok(Response::RestoredKey(Box::new(result)))
    }
}

/// Gives the key material that no repository has had. A key with copies rotates when its primary
/// next settles it, and other keys cannot rotate by themselves.
fn rotate(txn: &mut TxnBuilder<'_>, stored: &mut EditableKey) -> Result<(), DecideError> {
    if stored.spec != KeySpec::SymmetricDefault.to_proto() as i32
        || stored.external
        || stored.copies.is_some()
        || stored.pending.is_some()
        || stored.versions() >= VERSIONS_MAX
    {
        return Ok(());
    }
    let next = txn.generate_version_with_last_object(stored)?;
    stored.start_rotation(next, Rotation::Automatic, txn.now_ms);
    txn.add_parameter("Rotated", "true".to_owned());
    Ok(())
}

fn is_changeable(txn: &mut TxnBuilder<'_>, key: &KeyRecord) -> Result<bool, DecideError> {
    match check_changeable(txn, key) {
        Err(Abort::Failed(error)) => Err(error),
        checked => Ok(checked.is_ok()),
    }
}
