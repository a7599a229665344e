//! Tests of the key journal in a folder, with objects and backups that have no real records.

mod chain;
mod classes;
mod survey;

use std::fs;
use std::num::NonZero;
use std::path::PathBuf;
use std::time::Duration;

use conclave_audit::{Checkpoint, Head, Origin, VerifierKey};
use conclave_crypto::{Key, SigningKey, sha256};
use conclave_pki::domain::{DomainId, IdentityKeys, next_key_message};
use conclave_proto::record::{
    JournalBase, JournalContent, JournalEntry, JournalRecord, JournalRestores, LogRange,
};
use conclave_proto::v1::BackupManifest;
use conclave_replica::recovery::INDEX_GAP;
use conclave_seal::membership::LastRecovery;
use conclave_store::{FEATURE_LEVEL, MemoryStore};
use tempfile::TempDir;

use super::*;
use crate::create::CreatedBackup;
use crate::location::Location;
use crate::manifest::{FORMAT, Manifest, SignedManifest, encode_manifest};
use crate::repository::Repository;
use crate::retention::{BackupFacts, Fate, Keep, Retention};

const ORIGINAL: LastRecovery = LastRecovery { time_ms: 0, log_index: 0 };
const RECOVERED: LastRecovery = LastRecovery { time_ms: 4, log_index: 2 * INDEX_GAP };

/// An identity key with its chain.
struct Signer {
    key: SigningKey,
    chain: IdentityKeys,
}

impl Signer {
    fn first(seed: u8) -> Self {
        let key = SigningKey::from_seed(&Key::from_array(Box::new([seed; 32])));
        Self { chain: IdentityKeys::first(key.verifying_key().as_bytes()), key }
    }

    /// The key after new operator shares.
    fn next(&self, seed: u8) -> Self {
        let key = Self::first(seed).key;
        let public = *key.verifying_key().as_bytes();
        let chain = self.chain.with_next_key(&public, &self.key.sign(&next_key_message(&public)));
        Self { key, chain: chain.unwrap() }
    }

    fn id(&self) -> DomainId {
        self.chain.domain()
    }

    fn sign(&self, message: &[u8]) -> Vec<u8> {
        self.chain.proof(&self.key.sign(message))
    }

    fn object(&self, content: &JournalContent) -> EncodedObject {
        EncodedObject::new(content, |message| self.sign(message))
    }
}

fn content(log_index: u64, previous: Option<ObjectName>) -> JournalContent {
    let record = JournalRecord { id: vec![64; 17], blob: vec![7; 4] };
    JournalContent {
        format: JOURNAL_FORMAT,
        log_index,
        time_ms: log_index % INDEX_GAP * 1_000,
        recovery_ms: if log_index < INDEX_GAP { 0 } else { RECOVERED.time_ms },
        operator_generation: 2,
        feature_level: 11,
        journal_starts: 1,
        domain_keys: vec![2, 3],
        backup: "19700101T000010Z-10".to_owned(),
        previous: previous.map(|name| name.to_string()).unwrap_or_default(),
        keys: vec![JournalEntry { records: vec![record] }],
        ..JournalContent::default()
    }
}

fn up_to(last: u64) -> JournalCoverage {
    vec![LogRange { first: 0, last }].into()
}

fn indexes(journal: &Journal) -> Vec<u64> {
    journal.objects.iter().map(|object| object.name.log_index).collect()
}

struct Site {
    dir: TempDir,
    repository: Repository,
    signer: Signer,
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let repository = Repository::open(&Location::Folder(dir.path().into())).unwrap();
        Self { dir, repository, signer: Signer::first(1) }
    }

    fn path(&self, object: impl ToString) -> PathBuf {
        self.dir.path().join(object.to_string())
    }

    /// Writes a file without waiting for the disk.
    fn put(&self, object: impl ToString, file: &[u8]) {
        let path = self.path(object);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, file).unwrap();
    }

    /// Adds objects, each of which names the one before.
    fn add_chain(&self, log_indexes: &[u64]) -> Vec<EncodedObject> {
        let mut objects = Vec::<EncodedObject>::new();
        for &log_index in log_indexes {
            let object = self.signer.object(&content(log_index, objects.last().map(|it| it.name)));
            self.put(object.name, &object.file);
            objects.push(object);
        }
        objects
    }

    fn add_backup(&self, history: LastRecovery, entry: u64) -> Manifest {
        let log_index = history.log_index + entry;
        let snapshot = log_index.to_be_bytes();
        let origin = Origin::new("cluster", "domain").unwrap();
        let key = VerifierKey::new(origin.as_str(), self.signer.key.verifying_key()).unwrap();
        let head = Head::genesis(&self.signer.id().0);
        let manifest = BackupManifest {
            format: FORMAT,
            domain_id: self.signer.id().0.to_vec(),
            log_index,
            snapshot_bytes: 8,
            snapshot_sha256: sha256(&[&snapshot]).to_vec(),
            audit_verifier_key: key.to_string(),
            checkpoint: Checkpoint::of(origin, &head, entry * 1_000).sign(&self.signer.key),
            audit_first_hash: head.hash.to_vec(),
            recovery_ms: Some(history.time_ms),
            ..BackupManifest::default()
        };
        let file = encode_manifest(&manifest, |message| self.signer.sign(message));
        let manifest = SignedManifest::parse(&file).unwrap().unauthenticated().clone();
        self.put(manifest.snapshot_object(), &snapshot);
        self.put(format!("backups/{}.manifest", manifest.id), &file);
        manifest
    }

    fn delete_backup(&self, backup: &Manifest) {
        fs::remove_file(self.path(format!("backups/{}.manifest", backup.id))).unwrap();
    }

    async fn read(&self, coverage: &JournalCoverage) -> Journal {
        self.repository.read_journal(self.signer.id(), coverage).await.unwrap()
    }

    /// Runs the retention, and returns the log indexes of the remaining objects.
    async fn prune(&self, new: &CreatedBackup) -> Vec<u64> {
        self.repository.prune(new, NonZero::new(9).unwrap()).await.unwrap();
        let names = self.repository.journal_names().await.unwrap();
        names.iter().map(|name| name.log_index).collect()
    }
}

fn created(manifest: Manifest, history: LastRecovery, coverage: JournalCoverage) -> CreatedBackup {
    CreatedBackup { manifest, written_bytes: 0, repaired: Vec::new(), history, coverage }
}

/// The bytes come from a separate encoder, with OpenSSL's Ed25519.
#[test]
fn golden_journal_object() {
    const FILE: &str = "\
        0a94010801100c18e05d20042802300b3801420202034a133139373030313031543030303031305a2d313052\
        4d6b6579732f31312d6533623063343432393866633163313439616662663463383939366662393234323761\
        65343165343634396239333463613439353939316237383532623835352e6b6579735a1b0a190a1140404040\
        4040404040404040404040404012040707070712608a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d9412\
        1bf3748801b40f6f5cd8be31bc14e081916ae7448e97207fd599d5816b5ca38d13d5019729192775dfa96699\
        673d22f3f947353b7c8674240bf73919e46c794f269b7a88c46ce1cd08";
    const NAME: &str =
        "keys/12-39746905f55bdb10aab7dd846d1d21ad7de093414f4bab5cce0df3948f11f967.keys";
    let previous = Some(ObjectName::of_file(11, b""));
    let content = JournalContent { recovery_ms: 4, ..content(12, previous) };
    let signer = Signer::first(1);
    let encoded = signer.object(&content);
    assert_eq!(hex::encode(&encoded.file), FILE);
    assert_eq!(encoded.name.to_string(), NAME);
    let name = ObjectName::parse(NAME).unwrap();
    let expected = JournalObject {
        name,
        time_ms: 12_000,
        recovery_ms: 4,
        operator_generation: 2,
        feature_level: 11,
        journal_starts: 1,
        domain_keys: vec![2, 3],
        backup: content.backup,
        previous,
        keys: content.keys,
        span: None,
        signers: vec![signer.id()],
    };
    assert_eq!(JournalObject::parse(name, &encoded.file, signer.id()), Ok(expected));
}

#[test]
fn every_changed_byte_is_found_even_under_a_fitting_name() {
    let signer = Signer::first(1);
    let object = signer.object(&content(12, None));
    for position in 0..object.file.len() {
        let mut file = object.file.clone();
        file[position] ^= 1;
        for name in [object.name, ObjectName::of_file(12, &file)] {
            assert!(JournalObject::parse(name, &file, signer.id()).is_err(), "byte {position}");
        }
    }
    let moved =
        JournalObject::parse(ObjectName::of_file(13, &object.file), &object.file, signer.id());
    assert_eq!(moved.unwrap_err().code(), "altered");
}

#[test]
fn an_object_has_only_one_name() {
    let name = ObjectName::of_file(12, b"").to_string();
    assert!(ObjectName::parse(&name).is_some());
    for (part, other) in [("/12", "/012"), ("/12", "/+12"), ("e3b", "E3B"), (".keys", ".keys.1")] {
        assert_eq!(ObjectName::parse(&name.replace(part, other)), None, "{other}");
    }
}

/// An attacker with an earlier identity key must not forge objects for the present operators.
#[test]
fn only_the_known_identity_key_and_its_successors_count() {
    let first = Signer::first(1);
    let second = first.next(2);
    let parse = |signer: &Signer, known: &Signer| {
        let object = signer.object(&content(12, None));
        JournalObject::parse(object.name, &object.file, known.id())
            .map(drop)
            .map_err(|it| it.code())
    };
    assert_eq!(parse(&second, &first), Ok(()));
    assert_eq!(parse(&first, &second), Err("foreign"));
    assert_eq!(parse(&first.next(3), &second), Err("foreign"));
}

#[test]
fn an_object_of_a_newer_version_is_not_misread() {
    let signer = Signer::first(1);
    for content in [
        JournalContent { format: CHANGES_FORMAT + 1, ..content(12, None) },
        JournalContent { feature_level: FEATURE_LEVEL + 1, ..content(12, None) },
    ] {
        let object = signer.object(&content);
        let parsed = JournalObject::parse(object.name, &object.file, signer.id());
        assert_eq!(parsed, Err(JournalFault::Newer));
    }
}

/// Tries every way to keep, change or delete four objects, against every position of the backup.
#[tokio::test]
async fn each_intact_object_is_read_and_each_detectable_fault_is_named() {
    let site = Site::new();
    let log_indexes = [10, 20, 30, 40];
    let objects = site.add_chain(&log_indexes);
    for case in 0..3_u32.pow(4) {
        let states = [0, 1, 2, 3]
            .map(|at| ["intact", "altered", "missing"][(case / 3_u32.pow(at) % 3) as usize]);
        for (object, state) in objects.iter().zip(states) {
            site.put(object.name, if state == "intact" { &object.file } else { &object.file[1..] });
            if state == "missing" {
                fs::remove_file(site.path(object.name)).unwrap();
            }
        }
        for covered in [5, 10, 25, 40] {
            let mut intact = Vec::new();
            let mut faults = Vec::new();
            for at in (0..4).filter(|at| log_indexes[*at] > covered) {
                match states[at] {
                    "intact" => intact.push(log_indexes[at]),
                    // Only an intact successor knows of a deleted object.
                    "missing" if states.get(at + 1) != Some(&"intact") => {}
                    state => faults.push((objects[at].name.to_string(), state)),
                }
            }
            let journal = site.read(&up_to(covered)).await;
            let named = journal.problems.iter().map(|it| (it.object.clone(), it.fault.code()));
            assert_eq!(Vec::from_iter(named), faults, "{states:?} after {covered}");
            assert_eq!(indexes(&journal), intact, "{states:?} after {covered}");
            let restored = JournalCoverage::from(journal.unbroken_ranges());
            let now_covered = log_indexes.into_iter().filter(|index| restored.covers(*index));
            assert_eq!(Vec::from_iter(now_covered), intact, "{states:?} after {covered}");
        }
    }
}

#[tokio::test]
async fn a_foreign_or_misnamed_object_is_named_and_an_unfinished_file_is_not() {
    let site = Site::new();
    site.add_chain(&[10]);
    let foreign = Signer::first(9).object(&content(11, None));
    site.repository.add_journal_object(&foreign).await.unwrap();
    site.put("keys/copy.keys", b"x");
    site.put(format!("{}.1.partial", foreign.name), b"x");
    let journal = site.read(&up_to(5)).await;
    assert_eq!(indexes(&journal), [10]);
    let named: Vec<_> = journal.problems.iter().map(|it| (&*it.object, it.fault.code())).collect();
    assert_eq!(named, [("keys/copy.keys", "altered"), (&*foreign.name.to_string(), "foreign")]);
}

#[tokio::test]
async fn an_unconfirmed_object_is_no_gap_and_dropped_objects_stay_uncovered() {
    let site = Site::new();
    let first = site.add_chain(&[10, 30, 40]).remove(0);
    let unconfirmed = site.signer.object(&content(20, Some(first.name)));
    site.put(unconfirmed.name, &unconfirmed.file);
    let mut journal = site.read(&up_to(5)).await;
    assert_eq!((indexes(&journal), journal.problems.len()), (vec![10, 20, 30, 40], 0));
    journal.objects.pop();
    assert_eq!(journal.unbroken_ranges(), [LogRange { first: 10, last: 30 }]);
}

#[test]
fn a_state_covers_its_committed_log_and_what_its_recoveries_have_noted() {
    let mut records = MemoryStore::new([7; 16]);
    let noted = LogRange { first: 3 * INDEX_GAP, last: 3 * INDEX_GAP + 9 };
    let restores = JournalRestores { covered: vec![noted], ..JournalRestores::default() };
    records.write(vec![write_restores(restores)]);
    let asked = [20, 21, noted.last, noted.last + 1];
    let covers =
        |committed| asked.map(|it| JournalCoverage::read(&records, committed).unwrap().covers(it));
    assert_eq!(covers(20), [true, false, true, false]);
    // The log of an unfinished recovery does not continue the original history.
    assert_eq!(covers(INDEX_GAP + 20), [false, false, true, false]);
}

#[tokio::test]
async fn the_base_is_the_newest_complete_backup_of_the_own_history() {
    let site = Site::new();
    let [older, newer] = [10, 20].map(|entry| site.add_backup(ORIGINAL, entry));
    site.add_backup(RECOVERED, 30);
    let newest = async |domain| {
        let found = site.repository.newest_backup(domain, |index| index < INDEX_GAP).await;
        found.unwrap().map(|manifest| manifest.log_index)
    };
    assert_eq!(newest(site.signer.id()).await, Some(20));
    assert_eq!(newest(Signer::first(9).id()).await, None);
    site.put(newer.snapshot_object(), b"short");
    assert_eq!(newest(site.signer.id()).await, Some(10));
    site.delete_backup(&older);
    assert!(!site.repository.has_backup(&older).await.unwrap());
}

#[tokio::test]
async fn an_object_goes_only_when_every_remaining_backup_covers_it() {
    let site = Site::new();
    site.add_chain(&[5, 10, 15, 25]);
    let older = site.add_backup(ORIGINAL, 10);
    let new = created(site.add_backup(ORIGINAL, 20), ORIGINAL, up_to(20));
    assert_eq!(site.prune(&new).await, [15, 25]);
    site.delete_backup(&older);
    assert_eq!(site.prune(&new).await, [25]);
    let of_other_cluster = Signer::first(9).object(&content(12, None));
    site.put(of_other_cluster.name, &of_other_cluster.file);
    assert_eq!(site.prune(&new).await, [12, 25]);
}

#[tokio::test]
async fn backups_that_nodes_make_at_once_count_as_one() {
    let site = Site::new();
    // The numbers are also the seconds.
    let backups = [10, 20, 30, 40, 41, 42].map(|entry| site.add_backup(ORIGINAL, entry));
    let catalog = site.repository.catalog().await.unwrap();
    let facts = BackupFacts { is_log_continued: Some(Some(true)), is_intact: Some(true) };
    // Any of the three nodes may be the one that deletes.
    for own in &backups[3..] {
        let new = created(own.clone(), ORIGINAL, up_to(own.log_index));
        for (spacing_secs, expected) in [(5, &[10][..]), (1, &[30, 20, 10])] {
            let spacing = Duration::from_secs(spacing_secs);
            let keep = Keep { count: NonZero::new(3).unwrap(), spacing };
            let others = site.read(&up_to(0)).await;
            let mut retention = Retention::new(&new, &catalog, keep, others).unwrap();
            let mut expired = Vec::new();
            for old in backups.iter().rev() {
                let signed = site.repository.manifest(&old.id).await.unwrap();
                if retention.decide(&signed, facts).unwrap() == Fate::Expires {
                    expired.push(old.log_index);
                }
            }
            assert_eq!(expired, expected, "after {}, with {keep:?}", own.log_index);
        }
    }
}

#[tokio::test]
async fn the_objects_of_another_history_stay_with_the_backup_that_opens_them() {
    let site = Site::new();
    let own = RECOVERED.log_index + 5;
    site.add_chain(&[15, 25, own]);
    let old = site.add_backup(ORIGINAL, 10);
    let manifest = site.add_backup(RECOVERED, 20);
    for (covered, is_needed) in [(15, true), (25, false)] {
        let new = created(manifest.clone(), RECOVERED, up_to(covered));
        let repository = &site.repository;
        let catalog = repository.catalog().await.unwrap();
        let own = Retention::own_objects(&new);
        let others = repository.outline_journal(old.domain, &own).await.unwrap();
        let mut retention =
            Retention::new(&new, &catalog, std::num::NonZero::<usize>::MIN, others).unwrap();
        let fate =
            retention.decide(&repository.manifest(&old.id).await.unwrap(), BackupFacts::default());
        assert_eq!(fate == Ok(Fate::OpensObjects), is_needed, "covered up to {covered}");
    }
    let new = created(manifest, RECOVERED, up_to(25));
    // A restore of the old backup would read the objects of both histories.
    assert_eq!(site.prune(&new).await, [15, 25, own]);
    site.delete_backup(&old);
    assert_eq!(site.prune(&new).await, [15, 25]);
}

#[tokio::test]
async fn with_continuous_backup_replayed_objects_go_and_rejected_ones_stay() {
    let site = Site::new();
    site.add_chain(&[15, 25, RECOVERED.log_index + 5]);
    let restored = site.add_backup(ORIGINAL, 10);
    site.add_backup(ORIGINAL, 30);
    let mut manifest = site.add_backup(RECOVERED, 20);
    manifest.journal = Some(JournalBase { continuous: true, ..JournalBase::default() });
    let new = created(manifest, RECOVERED, up_to(20));
    assert_eq!(site.prune(&new).await, [15, 25]);
    site.delete_backup(&restored);
    assert_eq!(site.prune(&new).await, [25]);
}
