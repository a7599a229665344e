//! Saves, backups, restores and imports: the product's decisions, with a stand-in for its I/O.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::rc::Rc;

use conclave_backup::{
    BackupFacts, CreatedBackup, Fate, JournalCoverage, JournalObject, Question, Retention,
    read_restores, write_restores,
};
use conclave_history::{
    Batch, ImportPlan, JournalOptions, JournalSummary, LeaderState, Query, RestorePlan, Source,
    decrypt_roots, find_kept_end, group_keys, group_stored_keys, plan_import, plan_restore,
    record_salvage, record_takeover,
};
use conclave_kms::journal::{RestoreEffect, Reviver};
use conclave_kms::{KeyId, Request, Response};
use conclave_proto::audit::EncryptedEntry;
use conclave_proto::record::{RecoveryPoint, StagedKeys};
use conclave_proto::seal::{RecoverDomain, Recovered, ReplayedChanges};
use conclave_seal::approval::Action;
use conclave_seal::membership::Placement;
use conclave_seal::pool::genuine_numbers;
use conclave_seal::{DomainId, EpochNumber, Keyring, OperatorKeyRecord};
use conclave_store::{MemoryStore, RecordId, View};
use prost::Message;
use zeroize::Zeroizing;

use crate::erasure::SweepLedger;
use crate::ledger::find_materials;
use crate::repository::{Contents, Object};
use crate::site::{Site, new_member};
use crate::world::World;

/// As in `conclave-replica`.
const INDEX_GAP: u64 = 1 << 40;

/// The operators' choices for a recovery.
pub(crate) struct Recovery {
    pub(crate) records: MemoryStore,
    pub(crate) is_disk: bool,
    pub(crate) until_ms: Option<u64>,
    pub(crate) region: &'static str,
}

/// Records with their root keys.
pub(crate) struct Opened {
    records: MemoryStore,
    roots: Vec<(EpochNumber, conclave_crypto::Key)>,
    uncertain: BTreeMap<u64, u64>,
}

impl Opened {
    pub(crate) fn new(records: MemoryStore, shares: &[Zeroizing<String>]) -> Self {
        let operator = OperatorKeyRecord::RECORD.read(&records).unwrap().unwrap();
        let opened = decrypt_roots(DomainId(*records.state().domain_id()), &operator, shares);
        let (_, roots) = opened.expect("rule 1: the operators have all shares");
        Self { records, roots, uncertain: BTreeMap::new() }
    }

    pub(crate) fn as_source(&self, is_disk: bool) -> Source<'_> {
        let state = self.records.state();
        Source {
            domain: DomainId(*state.domain_id()),
            records: &self.records,
            roots: &self.roots,
            last_index: state.applied().0,
            committed_index: state.applied().0,
            uncertain_checksums: &self.uncertain,
            time_ms: state.time().0,
            is_disk,
        }
    }
}

impl World {
    /// A round of the leader's loop. Without `confirms`, the leader stops after writing the objects.
    pub(crate) fn save(&mut self, at: usize, confirms: bool) {
        let site = &self.sites[at];
        let leader = LeaderState {
            view: &site.store,
            state: site.store.state(),
            complete_after: site.complete_after,
            changes: site.changes.clone(),
            now_ms: self.outside.now_ms,
        };
        let batch = Batch::read(leader, None).unwrap().expect("the journal is on");
        let repository = &mut self.repositories[site.repository];
        let base =
            repository.backups.iter().rfind(|it| it.contents.recovery_ms == site.recovery_ms());
        let Some(base) = base.map(|it| it.manifest().clone()).filter(|it| batch.continues(it))
        else {
            self.back_up(at);
            return self.save(at, confirms);
        };
        let mut objects = batch.plan_objects(&base);
        while let Some(object) =
            objects.sign_next(|it| batch.sign(it, &site.keyring).ok_or(())).unwrap()
        {
            let parsed = JournalObject::parse(object.name, &object.file, site.id()).unwrap();
            let contents = describe_object(site, &parsed, &self.deletions);
            self.ledger.saved.extend(contents.materials.iter().cloned());
            repository.objects.insert(object.name, Object { file: object.file, contents });
        }
        let requests = batch.unsaved.save_requests(&objects.into_confirmation(), &batch.previous);
        for request in requests.iter().filter(|_| confirms) {
            self.run_or_delay(at, request);
        }
    }

    pub(crate) fn back_up(&mut self, at: usize) -> CreatedBackup {
        let site = &mut self.sites[at];
        site.commit_event(&mut self.outside, "CreateBackup", &[], Vec::new());
        let created = self.repositories[site.repository].add_backup(site);
        self.ledger.saved.extend(self.held(at));
        self.note(at, format!("backup {}", created.manifest.id));
        created
    }

    /// Makes a backup, and deletes the older ones beyond `keep`.
    pub(crate) fn prune(&mut self, at: usize, keep: usize) {
        let new = self.back_up(at);
        let site = &self.sites[at];
        let before = self.repositories[site.repository].clone();
        let catalog = before.catalog();
        if catalog.get(&new.manifest.id).unwrap().superseded_by.is_some() {
            return;
        }
        let others = before.read_journal(new.manifest.domain, &Retention::own_objects(&new));
        let mut retention =
            Retention::new(&new, &catalog, NonZero::new(keep).unwrap(), others).unwrap();
        let mut fates = BTreeMap::new();
        for old in before.backups.iter().rev().skip(1) {
            let checkpoint = &old.manifest().checkpoint;
            let mut facts = BackupFacts::default();
            let fate = loop {
                match retention.decide(&old.signed, facts) {
                    Ok(fate) => break fate,
                    Err(Question::IsIntact) => facts.is_intact = Some(old.contents.is_intact),
                    Err(Question::IsLogContinued) => {
                        let is_known = checkpoint.size > site.trimmed;
                        facts.is_log_continued =
                            Some(is_known.then(|| continues(site, old.manifest())));
                    }
                }
            };
            fates.insert(old.manifest().id.clone(), fate);
        }
        let repository = &mut self.repositories[site.repository];
        repository.backups.retain(|it| fates.get(&it.manifest().id) != Some(&Fate::Expires));
        let expired = repository
            .objects
            .extract_if(.., |name, it| it.contents.is_intact && retention.releases(name.log_index));
        repository.expired.extend(expired.map(|(name, _)| name));
        self.note(at, format!("keep {keep}: {:?}", fates.values()));
        self.check_retention(at, &before, &fates, keep);
    }

    /// Replaces the site `at` with a recovery from its repository. Returns whether the operators
    /// could go ahead.
    pub(crate) fn recover(&mut self, at: usize, recovery: Recovery) -> bool {
        let Recovery { records, is_disk, until_ms, region } = recovery;
        let shares = self.shares[self.sites[at].domain].clone();
        let opened = Opened::new(records, &shares);
        let source = opened.as_source(is_disk);
        let is_new_region = !Placement::read(source.records).unwrap().allows(region);
        let add_region = is_new_region.then(|| region.parse().unwrap());
        let options = JournalOptions { until_ms, add_region, ..JournalOptions::default() };
        let repository = &self.repositories[self.sites[at].repository];
        let found = repository.read(&Query::for_restore(source).unwrap());
        assert_eq!(find_kept_end(source, &found, &options).unwrap(), Some(u64::MAX));
        let plan =
            repository.plan(found, |it| plan_restore(source, Some(source), it, &shares, &options));

        let mut records = source.records.clone();
        plan.changes.iter().for_each(|change| records.replay(change).unwrap());
        self.check_replay(at, source, &plan, &records, until_ms);
        let Some(site) = self.open_site(at, records, region) else { return false };
        site.check_erasures_stay(&self.sites[at]);
        self.sites[at] = site;
        self.delayed.retain(|(site, ..)| *site != at);
        let how = if is_disk { "promotion" } else { "restore" };
        self.note(
            at,
            format!(
                "{how} from {} until {until_ms:?}: {} changes",
                source.last_index,
                plan.changes.len()
            ),
        );
        self.commit_recovery(at, source, &plan);
        self.sites[at].check_no_report_survives();
        self.sites[at].rotate_domain_key(&mut self.outside);
        let staged = plan.staged.unwrap_or_default();
        for marker in &staged.saved_markers {
            self.run(at, &Request::release_saved_key(RecordId::parse(marker).unwrap())).unwrap();
        }
        for encoded in &staged.rejected_entries {
            let evidence = EncryptedEntry::decode(&**encoded).unwrap();
            self.sites[at].keyring.decrypt_entry(&evidence).expect("rule 3: evidence is readable");
        }
        self.add_staged(at, &staged, &plan.summary);
        self.check_nothing_is_left(at);
        true
    }

    /// `None` if a residency rule forbids `region`.
    fn open_site(&self, at: usize, records: MemoryStore, region: &'static str) -> Option<Site> {
        let old = &self.sites[at];
        let shares = &self.shares[old.domain];
        let Opened { records, mut roots, .. } = Opened::new(records, shares);
        let root = roots.pop().unwrap().1;
        let keyring = Keyring::open(&root, &records).unwrap();
        let placement = Placement::read(&records).unwrap();
        if !placement.allows(region) {
            let regions = placement.with_region(region).unwrap().to_record().regions;
            conclave_kms::residency::check_new_regions(&records, &keyring, &regions).ok()?;
        }
        let operator = OperatorKeyRecord::RECORD.read(&records).unwrap().unwrap();
        let is_genuine = |share: &&Zeroizing<String>| {
            !genuine_numbers([share.as_str()], keyring.domain(), &operator).is_empty()
        };
        Some(Site {
            share: shares.iter().find(is_genuine).unwrap().clone(),
            region,
            complete_after: records.applied().0,
            store: records,
            keyring: Rc::new(keyring),
            root: Rc::new(root),
            changes: Vec::new(),
            trimmed: 0,
            swept: SweepLedger::default(),
            ..old.clone()
        })
    }

    /// The transaction of `conclave recover finish`.
    fn commit_recovery(&mut self, at: usize, source: Source<'_>, plan: &RestorePlan) {
        self.outside.now_ms += 1_000;
        // Two recoveries from one source have their log indexes in any order.
        let jump = INDEX_GAP + ((self.pick(1 << 16) as u64) << 20);
        let now_ms = self.outside.now_ms;
        let site = &mut self.sites[at];
        let raft_id = site.applied() + jump;
        site.store.skip_to(raft_id).unwrap();
        site.complete_after = raft_id;
        let replayed = plan.summary.replay.as_ref().map(|it| ReplayedChanges {
            log_index: it.log_index,
            time_ms: it.time_ms,
            changes: it.changes.len() as u64,
        });
        let recovered = Recovered {
            committed_index: source.committed_index,
            replayed,
            rejected: plan.rejected.clone(),
            ..Recovered::default()
        };
        let approvals = site.approve(&Action::RecoverDomain(RecoverDomain { raft_id }), now_ms);
        let mut roster = site.roster().recovered(new_member(&mut self.outside.entropy), approvals);
        roster.set_theft_ms(now_ms);
        roster.set_recovery_point(Some(RecoveryPoint::default()));
        if !source.is_disk {
            roster.mark_restored();
        }
        let mut writes = site.deal(&mut self.outside, false);
        writes.push(roster.to_write());
        writes.push(write_restores(record_takeover(&site.store, &recovered, now_ms).unwrap()));
        let mut parameters = vec![
            ("step", "commit".to_owned()),
            ("sourceAuditSize", source.records.state().head().size.to_string()),
            ("sourceTimeMs", source.time_ms.to_string()),
            ("replayedChanges", plan.changes.len().to_string()),
        ];
        let placement = Placement::read(&site.store).unwrap();
        if !placement.allows(site.region) {
            writes.push(placement.with_region(site.region).unwrap().to_write());
            parameters.push(("addRegion", site.region.to_owned()));
        }
        site.commit_event(&mut self.outside, "RecoverDomain", &parameters, writes);
        site.reload();
    }

    /// `conclave backup import-keys`, from the repository at the position `from`.
    pub(crate) fn import_keys(&mut self, at: usize, from: usize) -> JournalSummary {
        let site = &self.sites[at];
        let shares = &self.shares[site.domain];
        let opened = Opened::new(site.store.clone(), shares);
        let live = opened.as_source(false);
        let repository = &self.repositories[from];
        let found = repository.read(&Query::for_import(live).unwrap());
        let ImportPlan { staged, summary } =
            repository.plan(found, |it| plan_import(live, it, shares));
        let known = JournalCoverage::read(&site.store, site.applied()).unwrap();
        let before = self.held(at);
        self.note(at, format!("import from repository {from}"));
        self.add_staged(at, &staged, &summary);
        self.check_import(at, from, &known, &before, &summary);
        summary
    }

    /// What a node does with the staged keys. It must do what `summary` has announced.
    pub(crate) fn add_staged(&mut self, at: usize, staged: &StagedKeys, summary: &JournalSummary) {
        let keyring = Rc::clone(&self.sites[at].keyring);
        let mut skipped = 0;
        let mut gained = Vec::new();
        for key in group_keys(&staged.keys).iter().rev() {
            let reviver = (!staged.revived_from.is_empty()).then(Reviver::default);
            let request = key.to_request(&keyring, staged.only_adds).unwrap().revived_by(reviver);
            match self.run(at, &request.into()) {
                Ok(Response::RestoredKey(restored)) => {
                    skipped += usize::from(restored.has_unfit_material);
                    if restored.effect == RestoreEffect::Created || restored.versions > 0 {
                        gained.push(key.id.to_string());
                    }
                }
                _ => skipped += 1,
            }
        }
        for key in group_stored_keys(&staged.keys) {
            let restored =
                self.run(at, &key.to_request(&keyring, staged.only_adds).unwrap().into());
            skipped += usize::from(restored.is_err());
        }
        let site = &mut self.sites[at];
        let restores =
            record_salvage(read_restores(&site.store).unwrap(), &staged.objects, skipped);
        site.commit_event(&mut self.outside, "RestoreKey", &[], vec![write_restores(restores)]);
        let markers = staged.saved_markers.iter().map(|it| RecordId::parse(it).unwrap());
        let released: Vec<_> = markers.map(|it| KeyId::new(*it.id()).to_string()).collect();
        self.check_statement(at, gained, &released, skipped, summary);
    }
}

/// Whether the audit log of `site` continues that of `backup`.
pub(crate) fn continues(site: &Site, backup: &conclave_backup::Manifest) -> bool {
    let last = site.store.chain_entries().get(backup.checkpoint.size as usize - 1);
    last.is_some_and(|entry| entry.hash == backup.checkpoint.head)
}

fn describe_object(
    site: &Site,
    object: &JournalObject,
    deletions: &[(usize, u64, crate::ledger::Materials)],
) -> Contents {
    let span = object.span.as_ref().expect("the backup is continuous");
    let writes = span.changes.iter().flat_map(|change| &change.writes);
    let puts = writes.filter_map(|it| Some(find_materials(&site.keyring, it.record, it.blob()?)));
    let indexes = span.after_index + 1..=object.name.log_index;
    let own = deletions.iter().filter(|it| it.0 == site.domain && indexes.contains(&it.1));
    Contents {
        recovery_ms: object.recovery_ms,
        log_index: object.name.log_index,
        checksum: site.store.state().checksum(),
        materials: puts.flatten().collect(),
        deletions: own.flat_map(|it| it.2.clone()).collect(),
        is_intact: true,
    }
}
