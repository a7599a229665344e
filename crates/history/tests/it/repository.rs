//! A repository in memory. Its files are those of the product, apart from the snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use conclave_audit::{Checkpoint, Origin, VerifierKey};
use conclave_backup::{
    Catalog, CreatedBackup, FORMAT, Journal, JournalCoverage, JournalFault, JournalObject,
    ListedBackup, Manifest, ObjectName, SignedManifest, encode_manifest,
};
use conclave_crypto::{Key, SeededEntropy, SigningKey};
use conclave_history::{JournalTerms, PlanError, Query, RepositoryFiles, Snapshot};
use conclave_proto::v1::BackupManifest;
use conclave_seal::{DomainId, OperatorKeyRecord};
use conclave_store::{MemoryStore, View};

use crate::ledger::{Materials, held_materials};
use crate::site::Site;

/// What a file really has.
#[derive(Clone)]
pub(crate) struct Contents {
    pub(crate) recovery_ms: u64,
    pub(crate) log_index: u64,
    /// Of the records at `log_index`.
    pub(crate) checksum: u64,
    pub(crate) materials: Materials,
    /// The versions that the changes in an object delete.
    pub(crate) deletions: Materials,
    pub(crate) is_intact: bool,
}

#[derive(Clone)]
pub(crate) struct Backup {
    pub(crate) signed: SignedManifest,
    pub(crate) store: Rc<MemoryStore>,
    pub(crate) contents: Contents,
}

#[derive(Clone)]
pub(crate) struct Object {
    pub(crate) file: Vec<u8>,
    pub(crate) contents: Contents,
}

#[derive(Clone, Default)]
pub(crate) struct Repository {
    /// Oldest first.
    pub(crate) backups: Vec<Backup>,
    pub(crate) objects: BTreeMap<ObjectName, Object>,
    /// The objects that the retention has deleted.
    pub(crate) expired: BTreeSet<ObjectName>,
}

impl Backup {
    pub(crate) fn manifest(&self) -> &Manifest {
        self.signed.unauthenticated()
    }
}

impl Repository {
    pub(crate) fn add_backup(&mut self, site: &Site) -> CreatedBackup {
        let state = site.store.state();
        let audit_key = SigningKey::from_seed(&Key::generate(&mut SeededEntropy::from_number(0)));
        let origin = Origin::new("test", &site.info.name).unwrap();
        let verifier = VerifierKey::new(origin.as_str(), audit_key.verifying_key()).unwrap();
        let operator = OperatorKeyRecord::RECORD.read(&site.store).unwrap().unwrap();
        let manifest = BackupManifest {
            format: FORMAT,
            domain_id: site.keyring.domain().0.to_vec(),
            log_index: site.applied(),
            last_change_index: state.last_change().0,
            operator_generation: operator.generation.0,
            snapshot_sha256: vec![0; 32],
            audit_verifier_key: verifier.to_string(),
            checkpoint: Checkpoint::of(origin, state.head(), state.time().0).sign(&audit_key),
            audit_first: state.head().size,
            audit_first_hash: state.head().hash.to_vec(),
            journal: JournalTerms::read(&site.store).unwrap().map(|terms| terms.base),
            recovery_ms: Some(site.recovery_ms()),
            ..BackupManifest::default()
        };
        let file = encode_manifest(&manifest, |message| site.keyring.identity_key().sign(message));
        let signed = SignedManifest::parse(&file).unwrap();
        let created = CreatedBackup {
            manifest: signed.unauthenticated().clone(),
            written_bytes: 0,
            repaired: Vec::new(),
            history: site.roster().last_recovery(),
            coverage: JournalCoverage::read(&site.store, site.applied()).unwrap(),
        };
        let contents = Contents {
            recovery_ms: site.recovery_ms(),
            log_index: site.store.applied().0,
            checksum: state.checksum(),
            materials: held_materials(&site.store, &site.keyring),
            deletions: Materials::new(),
            is_intact: true,
        };
        self.backups.push(Backup { signed, store: Rc::new(site.store.clone()), contents });
        created
    }

    pub(crate) fn backup(&self, id: &str) -> &Backup {
        self.backups.iter().find(|backup| backup.manifest().id == id).unwrap()
    }

    pub(crate) fn catalog(&self) -> Catalog {
        let list = |backup: &Backup| ListedBackup {
            id: backup.manifest().id.clone(),
            manifest: Ok(backup.signed.clone()),
            recovery_ms: Some(backup.contents.recovery_ms),
            superseded_by: None,
        };
        Catalog::new(self.backups.iter().map(list).collect())
    }

    pub(crate) fn intact_files(&self) -> impl Iterator<Item = &Contents> {
        let backups = self.backups.iter().map(|backup| &backup.contents);
        backups.chain(self.objects.values().map(|it| &it.contents)).filter(|it| it.is_intact)
    }

    pub(crate) fn materials(&self) -> Materials {
        self.intact_files().flat_map(|file| &file.materials).cloned().collect()
    }

    pub(crate) fn read_journal(&self, signer: DomainId, known: &JournalCoverage) -> Journal {
        let mut journal = Journal::default();
        let mut missing = BTreeSet::new();
        for (name, object) in self.objects.iter().filter(|(it, _)| !known.covers(it.log_index)) {
            match JournalObject::parse(*name, &object.file, signer) {
                Ok(object) => {
                    let previous = object.previous.filter(|it| !known.covers(it.log_index));
                    missing.extend(previous.filter(|it| !self.objects.contains_key(it)));
                    journal.objects.push(object);
                }
                Err(fault) => journal.problems.push(fault.of(name)),
            }
        }
        journal.problems.extend(missing.into_iter().map(|name| JournalFault::Missing.of(name)));
        journal
    }

    pub(crate) fn read(&self, query: &Query) -> RepositoryFiles {
        let mut found = RepositoryFiles::default();
        found.locations = vec!["memory".to_owned()];
        found.add_backups(0, &self.catalog(), query.signer);
        found.journal = self.read_journal(query.signer, &query.known);
        if let Some(confirmed) = &query.confirmed {
            found.unconfirmed = self.read_journal(query.signer, confirmed).objects;
        }
        found
    }

    pub(crate) fn read_snapshot(&self, manifest: &Manifest) -> Result<MemoryStore, String> {
        let backup = self.backup(&manifest.id);
        backup.contents.is_intact.then(|| (*backup.store).clone()).ok_or("damaged".to_owned())
    }

    /// Calls `plan` until it has all the snapshots that it needs.
    pub(crate) fn plan<Plan>(
        &self,
        mut found: RepositoryFiles,
        plan: impl Fn(&RepositoryFiles) -> Result<Plan, PlanError>,
    ) -> Plan {
        loop {
            match plan(&found) {
                Err(PlanError::Needs(need)) => {
                    let records = self.read_snapshot(found.backups()[need.backup].manifest());
                    found.add_snapshot(need, Snapshot { records, has_keys: true });
                }
                planned => return planned.expect("rule 1: the operators have all shares"),
            }
        }
    }
}
