//! Searches files and memory for a key, with the domain keys that the operator shares open.
//!
//! The search parses no file, because a deleted record may lie where no parser looks. It tries to
//! decrypt whatever begins like an encrypted record, as `docs/formats.md` specifies it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Instant;

use aho_corasick::AhoCorasick;
use conclave_crypto::{Key, aead};
use conclave_proto::record;
use conclave_store::Kind;
use prost::Message;
use uuid::Uuid;

use super::files::{list_deleted_files, list_files, read_file};
use super::scene::Scene;
use crate::harness::offline::every_secret_now;
use crate::harness::scanner::{Marker, Scanner};
use crate::harness::{LONG, memory_scan, wait_for};

/// The field `format` of an `EncryptedRecord`, and the tag of `epoch`.
const RECORD_START: [u8; 3] = [0x08, 0x01, 0x10];
const CIPHERTEXT_TAG: u8 = 0x1a;
const RECORD_FORMAT: u32 = 1;
const RAFT_MAGIC: &[u8] = b"ccl-raft";
const SECTOR_BYTES: usize = 512;
const SECTOR_HEADER_BYTES: usize = 16;

/// A kind of place where a key can be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LocationKind {
    RaftSegment,
    Snapshot,
    /// The cache's sled database, which keeps removed values.
    CacheDatabase,
    BeforePromotion,
    OtherFile,
    /// Deleted, but still open in a node.
    DeletedFile,
    Backup,
    JournalObject,
    /// In plaintext.
    Memory,
}

/// An occurrence of the key.
#[derive(Debug)]
pub(super) struct Occurrence {
    pub(super) kind: LocationKind,
    /// The node, or empty for the repository.
    pub(super) node: String,
    #[expect(dead_code, reason = "a failed assertion prints it")]
    detail: String,
}

pub(super) struct KeySearch {
    records: RecordFinder,
    /// Finds the material of each version.
    material: Scanner,
}

/// Finds the encrypted records of one key.
struct RecordFinder {
    start: AhoCorasick,
    domain_keys: Vec<Key>,
    associated_data: Vec<u8>,
}

impl KeySearch {
    /// Takes the domain keys and the key's material from the disk of a member.
    pub(super) fn new(scene: &Scene<'_>, key_id: &str) -> Self {
        let node = &scene.members[0];
        let shares: Vec<PathBuf> = (1..=5).map(|it| scene.cluster.share_file(it)).collect();
        let secrets = every_secret_now(scene.cluster, node, &shares);
        let domain_keys = secrets.iter().filter(|secret| secret.what == "domain key");
        let mut associated_data = b"conclave/record/v1".to_vec();
        associated_data.extend(scene.cluster.domain_id(node).0);
        associated_data.push(Kind::Key.byte());
        associated_data.extend(Uuid::parse_str(key_id).unwrap().into_bytes());
        associated_data.extend(RECORD_FORMAT.to_be_bytes());
        let records = RecordFinder {
            start: AhoCorasick::new([RECORD_START]).unwrap(),
            domain_keys: domain_keys.map(|it| Key::from_slice(&it.bytes).unwrap()).collect(),
            associated_data,
        };

        let versions = scene.call(&format!("key describe {key_id}"))["versions"].take();
        let materials = wait_for(&format!("{versions} versions on the disk"), LONG, || {
            let mut materials = BTreeSet::new();
            for file in list_files(&scene.cluster.node(node).data_dir) {
                for key in records.find(&read_file(&file).unwrap_or_default()) {
                    materials.extend(key.backing_keys.iter().map(|it| it.material.to_vec()));
                }
            }
            (versions == materials.len()).then_some(materials)
        });
        let markers = materials.into_iter().map(|bytes| Marker { what: "material", bytes });
        Self { records, material: Scanner::new(&Vec::from_iter(markers)) }
    }

    /// Searches the members' data directories, caches and open files, and the repository.
    pub(super) fn search_files(&self, scene: &Scene<'_>) -> Vec<Occurrence> {
        let mut found = Vec::new();
        let mut search = |kind, node: &str, name: &str, content: &[u8]| {
            let records = self.records.find(content).len();
            let plaintexts = self.material.find(content).len();
            if records + plaintexts > 0 {
                let detail = format!("{name}: {records} records, {plaintexts} plaintexts");
                found.push(Occurrence { kind, node: node.to_owned(), detail });
            }
        };
        for id in &scene.members {
            for file in scene.list_files_of(id) {
                let name = file.display().to_string();
                search(classify(&name), id, &name, &read_file(&file).unwrap_or_default());
            }
        }
        for id in scene.running() {
            for (descriptor, name) in list_deleted_files(scene.cluster.pid(id)) {
                search(
                    LocationKind::DeletedFile,
                    id,
                    &name,
                    &read_file(&descriptor).unwrap_or_default(),
                );
            }
        }
        for (name, content) in scene.repository.iter().flat_map(|it| it.read_objects()) {
            let kind = if name.contains("/keys/") {
                LocationKind::JournalObject
            } else {
                LocationKind::Backup
            };
            search(kind, "", &name, &content);
        }
        found
    }

    /// Like [`Self::search_files`], and also searches the memory of the running members.
    pub(super) fn search_all(&self, scene: &Scene<'_>) -> Vec<Occurrence> {
        let mut found = self.search_files(scene);
        for id in scene.running() {
            let searched = memory_scan::search(scene.cluster.pid(id), &self.material);
            assert_eq!(searched.secret_bytes, 0, "{id} has pages that the search cannot read");
            for it in searched.found {
                let detail = format!("{it:?}");
                found.push(Occurrence { kind: LocationKind::Memory, node: id.to_owned(), detail });
            }
        }
        found
    }

    /// Waits until the files have the key in each of `kinds`.
    pub(super) fn assert_in_files(&self, scene: &Scene<'_>, kinds: &[LocationKind]) {
        let has_all =
            |found: &[Occurrence]| kinds.iter().all(|kind| found.iter().any(|it| it.kind == *kind));
        repeat_until(&format!("the key in {kinds:?}"), || self.search_files(scene), has_all);
    }

    pub(super) fn assert_nowhere(&self, scene: &Scene<'_>) {
        let found = self.search_all(scene);
        assert!(found.is_empty(), "the erased key is still there: {found:#?}");
    }
}

impl RecordFinder {
    fn find(&self, content: &[u8]) -> Vec<record::Key> {
        let mut found = self.find_contiguous(content);
        // Each sector of the Raft log begins with a header, also in the middle of a record.
        if content.starts_with(RAFT_MAGIC) {
            let sectors = content.as_chunks::<SECTOR_BYTES>().0.iter();
            let payloads: Vec<&[u8]> = sectors.map(|it| &it[SECTOR_HEADER_BYTES..]).collect();
            found.extend(self.find_contiguous(&payloads.concat()));
        }
        found
    }

    fn find_contiguous(&self, content: &[u8]) -> Vec<record::Key> {
        let mut found = Vec::new();
        for start in self.start.find_iter(content) {
            let Some(ciphertext) = parse_ciphertext(&content[start.end()..]) else { continue };
            for key in &self.domain_keys {
                if let Ok(plaintext) = aead::decrypt(key, &self.associated_data, ciphertext) {
                    found.push(record::Key::decode(plaintext.expose()).unwrap());
                }
            }
        }
        found
    }
}

/// Repeats a search until `is_expected` accepts the result, and otherwise shows the last one.
pub(super) fn repeat_until(
    expected: &str,
    search: impl Fn() -> Vec<Occurrence>,
    is_expected: impl Fn(&[Occurrence]) -> bool,
) {
    let began = Instant::now();
    wait_for(expected, 10 * LONG, || {
        let found = search();
        let is_met = is_expected(&found);
        assert!(is_met || began.elapsed() < LONG, "expected {expected}, but found {found:#?}");
        is_met.then_some(())
    });
}

/// `rest` follows [`RECORD_START`].
fn parse_ciphertext(mut rest: &[u8]) -> Option<&[u8]> {
    let _epoch = prost::decode_length_delimiter(&mut rest).ok()?;
    let mut rest = rest.strip_prefix(&[CIPHERTEXT_TAG])?;
    let length = prost::decode_length_delimiter(&mut rest).ok()?;
    rest.get(..length)
}

fn classify(path: &str) -> LocationKind {
    let kinds = [
        ("/before-promotion-", LocationKind::BeforePromotion),
        ("/raft/", LocationKind::RaftSegment),
        ("/snapshot/", LocationKind::Snapshot),
        ("/written-", LocationKind::CacheDatabase),
    ];
    kinds
        .into_iter()
        .find(|(part, _)| path.contains(*part))
        .map_or(LocationKind::OtherFile, |it| it.1)
}
