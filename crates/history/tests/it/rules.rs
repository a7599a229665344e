//! The first six rules, checked against the ledger. [`crate::erasure`] has the seventh.

use std::collections::{BTreeMap, BTreeSet};

use conclave_audit::residency::{DomainHistory, Moment};
use conclave_backup::{Fate, JournalCoverage, read_restores};
use conclave_history::{JournalSummary, RestorePlan, Source};
use conclave_kms::journal::{JournalMode, read_settings};
use conclave_kms::links::read_links;
use conclave_kms::{Action, KeyId, Response};
use conclave_proto::record::{self, KeyState};
use conclave_proto::v1;
use conclave_seal::Roster;
use conclave_store::{Kind, MemoryStore, RecordId, View};

use crate::ledger::{Material, Materials, copy_id, materials_of, read_keys};
use crate::recovery::continues;
use crate::repository::Repository;
use crate::start::PLACES;
use crate::world::{COPY, PLAINTEXT, World};

impl World {
    /// Enters a transaction in the ledger, and checks rule 2: only a person deletes.
    pub(crate) fn observe(
        &mut self,
        at: usize,
        action: Action,
        keys_before: &BTreeMap<RecordId, record::Key>,
        held_before: &Materials,
    ) {
        let site = self.sites[at].clone();
        let held = self.held(at);
        let keys = read_keys(&site.store, &site.keyring);
        let mut versions = Materials::new();
        for (record, key) in &keys {
            let listed =
                key.backing_keys.iter().map(|it| Material { record: *record, id: it.id.clone() });
            versions.extend(listed.filter(|it| held.contains(it)));
            for material in materials_of(*record, key) {
                if !key.external {
                    self.ledger.generated_in.entry(material.clone()).or_insert(site.region);
                }
                self.ledger
                    .holders
                    .entry((site.domain, material))
                    .or_default()
                    .insert(copy_id(key));
            }
        }
        versions.extend(held.iter().filter(|it| it.id.is_empty()).cloned());
        for material in versions {
            self.ledger.origins.entry(material).or_insert(site.region);
        }
        for material in (&held - held_before).into_iter().map(|it| (site.domain, it)) {
            if action == Action::ImportKeyMaterial && self.ledger.deleted.contains(&material) {
                self.ledger.imported_again.insert(material);
            }
        }
        let gone = held_before - &held;
        if matches!(
            action,
            Action::DeleteImportedKeyMaterial
                | Action::DestroyKey
                | Action::DeleteStoredKey
                | Action::DeleteStoredKeysOfDestroyedKey
        ) {
            self.note_deletion(at, gone, keys_before, &keys);
        } else if let Some(lost) = gone.iter().find(|it| self.ledger.must_keep(site.domain, it)) {
            panic!("rule 2: {action:?} has removed material\n{lost:?}");
        }
        for (record, key) in keys.iter().filter(|_| action == Action::SynchronizeMultiRegionKey) {
            let Some(before) = keys_before.get(record) else { continue };
            if (before.state(), key.state())
                == (KeyState::PendingReplicaDeletion, KeyState::PendingDeletion)
            {
                self.check_start_of_deletion(at, *record, before);
            }
        }
    }

    fn note_deletion(
        &mut self,
        at: usize,
        mut gone: Materials,
        before: &BTreeMap<RecordId, record::Key>,
        after: &BTreeMap<RecordId, record::Key>,
    ) {
        let domain = self.sites[at].domain;
        self.ledger.deleted.extend(gone.iter().map(|it| (domain, it.clone())));
        for (record, key) in before {
            let Some(now) = after.get(record) else {
                let former = key.replication.iter().flat_map(|it| it.former_copy_ids.clone());
                let copies = former.chain([copy_id(key)]);
                self.ledger.destroyed.extend(copies.map(|copy| (domain, *record, copy)));
                continue;
            };
            // The primary has withdrawn an import in all copies.
            if let Some(pending) = key.pending.as_ref().filter(|_| now.pending.is_none()) {
                let material = Material { record: *record, id: pending.id.clone() };
                gone.remove(&material);
                self.ledger.deleted.insert((1 - domain, material));
            }
        }
        self.deletions.push((domain, self.sites[at].applied(), gone));
    }

    /// The waiting period of a primary begins only if its replica was destroyed or given up, or if
    /// the other domain still has the key.
    fn check_start_of_deletion(&mut self, at: usize, record: RecordId, before: &record::Key) {
        let other = self.other(at);
        let copies = &before.replication.as_ref().unwrap().copies;
        let Some(replica) = copies.iter().find(|it| it.domain == PLACES[other].0) else { return };
        let links = self.sites[at].with_context(&mut self.outside, read_links).unwrap();
        let is_destroyed = self.ledger.destroyed.iter().any(|it| (it.0, it.1) == (other, record));
        assert!(
            is_destroyed
                || links[0].is_removed
                || self.sites[other].store.digest(&record).is_some(),
            "rule 2: the loss of a replica has started the deletion of the last copy\n{}",
            replica.id
        );
    }

    /// Rule 2 under the mode `require`: generated material protects nothing before it is saved.
    pub(crate) fn check_saved_before_use(&self, at: usize, key: KeyId, material: &Material) {
        let site = &self.sites[at];
        let is_required = read_settings(&site.store).unwrap().mode == JournalMode::Require;
        let stored = self.key(at, key).unwrap();
        if is_required && !stored.external && !stored.multi_region {
            let is_saved = self.ledger.saved.contains(material);
            assert!(is_saved, "rule 2: a key encrypts with unsaved material\n{material:?}");
        }
    }

    /// Rule 1: a replay that names no loss reaches the last saved state. Rule 3: it repeats nothing
    /// that the latest history has rejected.
    pub(crate) fn check_replay(
        &self,
        at: usize,
        source: Source<'_>,
        plan: &RestorePlan,
        replayed: &MemoryStore,
        until_ms: Option<u64>,
    ) {
        let repository = &self.repositories[self.sites[at].repository];
        let summary = &plan.summary;
        let replay = summary.replay.as_ref().unwrap();
        if let Some(until_ms) = until_ms {
            let is_in_time = plan.changes.iter().all(|change| change.time.0 <= until_ms);
            return assert!(is_in_time, "rule 3: a restore has replayed a change after its limit");
        }
        let history = Roster::read(source.records).unwrap().unwrap().last_recovery().time_ms;
        let own = repository.intact_files().filter(|it| it.recovery_ms == history);
        let last = own.max_by_key(|it| it.log_index).filter(|it| it.log_index > source.last_index);
        let is_silent =
            replay.gap.is_none() && !summary.has_rejected && summary.problems.is_empty();
        if let Some(last) = last.filter(|_| is_silent) {
            let is_reached = replayed.state().checksum() == last.checksum;
            assert!(is_reached, "rule 1: a restore has left saved changes out without a word");
        }
        // `backup verify` has no shares, so it judges the objects by their headers.
        let backup = repository.backups.iter().rfind(|it| {
            (it.contents.recovery_ms, it.contents.log_index) == (history, source.last_index)
        });
        if let Some(backup) = backup.filter(|_| !source.is_disk && !summary.has_rejected) {
            let journal = repository.read_journal(source.domain, &JournalCoverage::default());
            let is_reached = journal.reach_ms(backup.manifest()) <= replay.time_ms;
            assert!(is_reached, "rule 5: `backup verify` promises more than a restore brings");
        }
        // A stolen node could have signed a backup under a key that the source has replaced.
        let signer = conclave_history::Query::for_restore(source).unwrap().signer;
        let newest = repository
            .backups
            .iter()
            .filter(|it| it.signed.authenticate(signer).is_ok())
            .max_by_key(|it| (it.contents.recovery_ms, it.contents.log_index));
        if let Some(later) =
            newest.filter(|it| it.contents.is_intact && summary.later_history.is_some())
        {
            let rejected = JournalCoverage::from(read_restores(&*later.store).unwrap().rejected);
            let returns = plan.changes.iter().any(|change| rejected.covers(change.log_index()));
            assert!(!returns, "rule 3: a restore has replayed a rejected change");
        }
    }

    /// Rule 1: the node does what the operators have confirmed.
    pub(crate) fn check_statement(
        &mut self,
        at: usize,
        gained: Vec<String>,
        released: &[String],
        skipped: usize,
        summary: &JournalSummary,
    ) {
        let announced =
            summary.keys.iter().filter(|key| !key.is_replayed && (key.is_new || key.versions > 0));
        let mut announced: BTreeSet<_> = announced.map(|it| it.key_id.clone()).collect();
        // The plan counts a waiting version as added, which the node has released before.
        announced.retain(|key| gained.contains(key) || !released.contains(key));
        let is_as_announced =
            BTreeSet::from_iter(gained) == announced && skipped == summary.skipped.len();
        assert!(
            is_as_announced,
            "rule 1: the node has not done what the summary says\n{summary:#?}"
        );
        // The operators have read that these keys stay destroyed, or without some material.
        let domain = self.sites[at].domain;
        let held = self.held(at);
        for material in self.repositories.iter().flat_map(Repository::materials) {
            let is_orphaned =
                summary.stored_keys.orphaned.iter().any(|id| id.to_string() == material.owner());
            if (is_orphaned || summary.withheld.contains(&material.owner()))
                && !held.contains(&material)
            {
                self.ledger.given_up.insert((domain, material.clone()));
            }
            if summary.destroyed.contains(&material.owner())
                && self.is_destroyed_everywhere(at, &material)
            {
                self.ledger.given_up.insert((domain, material));
            }
        }
    }

    /// Whether somebody has destroyed each copy that has held `material` in the domain of `at`.
    fn is_destroyed_everywhere(&self, at: usize, material: &Material) -> bool {
        let domain = self.sites[at].domain;
        let is_destroyed =
            |copy: u64| self.ledger.destroyed.contains(&(domain, material.record, copy));
        let holders = self.ledger.holders.get(&(domain, material.clone()));
        holders.into_iter().flatten().copied().all(is_destroyed)
    }

    /// Rule 1: what a restore has left in the repository, an import adds or names.
    pub(crate) fn check_nothing_is_left(&mut self, at: usize) {
        let site = self.sites[at].clone();
        let ledger = self.ledger.clone();
        self.note(at, "(a trial of an import");
        self.import_keys(at, site.repository);
        self.note(at, "ends)");
        self.sites[at] = site;
        self.ledger = ledger;
    }

    /// Rules 1, 3 and 5 after an import. `known` was the coverage before it.
    pub(crate) fn check_import(
        &mut self,
        at: usize,
        from: usize,
        known: &JournalCoverage,
        before: &Materials,
        summary: &JournalSummary,
    ) {
        let site = &self.sites[at];
        let repository = &self.repositories[from];
        let held = self.held(at);
        let is_skipped = |it: &Material| summary.skipped.iter().any(|key| key.key_id == it.owner());
        for material in &repository.materials() - &held {
            let is_named = is_skipped(&material) || !self.ledger.must_keep(site.domain, &material);
            assert!(is_named, "rule 1: saved material is neither imported nor named\n{material:?}");
        }
        let unknown = || repository.intact_files().filter(|it| !known.covers(it.log_index));
        for material in &held - before {
            let is_deleted = unknown().any(|file| file.deletions.contains(&material))
                && !self.ledger.imported_again.contains(&(site.domain, material.clone()));
            let is_named = summary.undeleted.contains(&material.owner());
            assert!(
                !is_deleted || is_named,
                "rule 3: deleted material returns unannounced\n{material:?}"
            );
        }
        let has_rule = site.store.digest(&RecordId::singleton(Kind::Residency)).is_some();
        for (record, key) in read_keys(&site.store, &site.keyring) {
            let id = KeyId::new(*record.id()).to_string();
            let is_new = summary.keys.iter().any(|it| it.key_id == id && it.is_new);
            let is_pinned = key.replication.is_some_and(|it| !it.pins.is_empty());
            let is_named = summary.missing_rules.contains_key(&id);
            assert!(
                !is_new || !is_pinned || has_rule || is_named,
                "rule 3: a key returns without its rule\n{id}"
            );
        }
        self.check_reports(at);
    }

    /// Rule 4: the leader of a copy that was only restored changes nothing in the other domain.
    pub(crate) fn check_copy_is_silent(&mut self) {
        let other = self.other(COPY);
        let before = self.sites[other].store.state().checksum();
        self.dial(COPY);
        let is_unchanged = self.sites[other].store.state().checksum() == before;
        assert!(is_unchanged, "rule 4: a trial restore has changed the linked domain");
    }

    /// Rule 5: a complete report names the region in which each version of the key began.
    pub(crate) fn check_reports(&self, at: usize) {
        let site = &self.sites[at];
        let home = PLACES[site.domain].1;
        let members = [("members", format!("n1={home}")), ("regions", home.to_owned())];
        let mut history = DomainHistory::default();
        for chained in site.store.chain_entries() {
            let entry = match site.keyring.decrypt_entry(chained.entry.as_ref().unwrap()) {
                Ok(decrypted) => decrypted.entry,
                // The two transactions that have set the domain up.
                Err(_) => {
                    assert!(chained.index < 2);
                    let action = if chained.index == 0 { "Init" } else { "PutAccessSettings" };
                    conclave_proto::audit::Entry {
                        region: home.to_owned(),
                        ..site.entry(action, &members, 0)
                    }
                }
            };
            history.push(Moment { index: chained.index, time_ms: chained.time_ms }, &entry);
        }
        for material in self.held(at).iter().filter(|it| !it.id.is_empty()) {
            let report = history.report_key(&material.owner()).unwrap();
            let origin = self.ledger.origins.get(material);
            let origin = origin.map(|it| self.ledger.generated_in.get(material).unwrap_or(it));
            let is_true =
                !report.gaps.is_empty() || origin.is_none_or(|it| report.regions.contains(*it));
            assert!(is_true, "rule 5: a complete report lacks a region\n{material:?} {origin:?}");
        }
    }

    /// Rule 6: the retention deletes no last copy and no step of a replay, and keeps a further backup
    /// only for a reason that it names.
    pub(crate) fn check_retention(
        &self,
        at: usize,
        before: &Repository,
        fates: &BTreeMap<String, Fate>,
        keep: usize,
    ) {
        let site = &self.sites[at];
        let after = &self.repositories[site.repository];
        for material in &before.materials() - &after.materials() {
            let is_needed = self.ledger.must_keep(site.domain, &material);
            assert!(!is_needed, "rule 6: the retention has deleted a last copy\n{material:?}");
        }
        for backup in after.backups.iter().map(|it| &it.contents) {
            let mut deleted =
                before.objects.iter().filter(|(name, _)| !after.objects.contains_key(name));
            let is_cut = deleted.any(|(name, it)| {
                it.contents.recovery_ms == backup.recovery_ms && name.log_index > backup.log_index
            });
            assert!(!is_cut, "rule 6: the retention has deleted an object that a backup needs");
        }
        let counts =
            |id: &&String| fates[*id] == Fate::Stays && before.backup(id).contents.is_intact;
        assert!(fates.keys().filter(counts).count() < keep, "rule 6: an old backup stays unnamed");
        for id in fates.keys().filter(|id| fates[*id] == Fate::Abandoned) {
            let is_continued = continues(site, before.backup(id).manifest());
            assert!(!is_continued, "rule 6: a backup stays although the domain continues it\n{id}");
        }
    }

    /// Rule 2: material that a domain has still opens its ciphertexts.
    pub(crate) fn check_ciphertexts(&mut self, at: usize) {
        let held = self.held(at);
        for (material, ciphertext_blob) in self.ledger.ciphertexts.clone() {
            let key = KeyId::new(*material.record.id());
            let Some(state) =
                self.key(at, key).filter(|_| held.contains(&material)).map(|it| it.state())
            else {
                continue;
            };
            if state == KeyState::Disabled {
                self.call(at, v1::EnableKeyRequest { key_id: key.to_string() }).unwrap();
            } else if state != KeyState::Enabled {
                continue;
            }
            // The same imported material can have two numbers in two histories.
            let number =
                conclave_kms::ciphertext::Envelope::parse(&ciphertext_blob).unwrap().header.version;
            let stored = self.key(at, key).unwrap();
            let pending =
                stored.pending.iter().map(|it| (stored.backing_keys.len() as u32 + 1, it));
            let mut versions = stored
                .backing_keys
                .iter()
                .chain(&stored.extra)
                .map(|it| (it.version, it))
                .chain(pending);
            if stored.external
                && !versions.any(|(own, it)| {
                    own == number
                        && it.id == material.id
                        && (it.version > 0 || stored.replication.is_some())
                })
            {
                continue;
            }
            let request = v1::DecryptRequest {
                ciphertext_blob: ciphertext_blob.clone(),
                ..Default::default()
            };
            let decrypted = self.call(at, request);
            let is_right =
                matches!(&decrypted, Ok(Response::Decrypt(it)) if it.plaintext == PLAINTEXT);
            assert!(is_right, "rule 2: a ciphertext does not open\n{material:?} {decrypted:?}");
            if key.needs_key_store() {
                self.check_device_is_needed(at, key, ciphertext_blob);
            }
        }
    }
}
