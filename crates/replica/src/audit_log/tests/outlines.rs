//! Tests of the reads that saved outlines make possible after a start.

use std::fs;
use std::path::Path;

use conclave_audit::Head;
use conclave_audit::tree::{inclusion_proof, root_from_proof};
use conclave_crypto::{Key, SystemEntropy};
use conclave_proto::audit::ChainEntry;
use conclave_proto::raft::AuditOutline;
use parking_lot::Mutex;
use prost::Message;
use tempfile::TempDir;

use super::{chain_of, open};
use crate::audit_log::error::AuditLogError;
use crate::audit_log::files::AuditLog;
use crate::audit_log::layout::{ChainPosition, segment_path};
use crate::audit_log::outline::OutlineFiles;
use crate::audit_log::tree::read_leaf;
use crate::disk::outline_mac;

/// The second segment ends at an anchor, and the others between two anchors.
const SEGMENT_ENTRIES: u64 = 640;
const ENTRIES: u64 = 2_400;

/// The disk of a stopped node, with three full segments and their outlines.
struct StoppedNode {
    dir: TempDir,
    entries: Vec<ChainEntry>,
    heads: Vec<Head>,
    boundaries: Vec<ChainPosition>,
}

impl StoppedNode {
    /// Each `history` has other entries.
    fn new(history: u8, key: &Key) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (entries, heads) = chain_of(history, ENTRIES);
        let mut audit_log = open(dir.path(), &heads[0]).unwrap();
        for entry in &entries {
            audit_log.append(entry.index / SEGMENT_ENTRIES + 1, entry).unwrap();
        }
        audit_log.write().unwrap();
        assert_eq!(audit_log.segments_to_outline(), [1, 2, 3]);
        save_all(&audit_log, dir.path(), key);
        Self { dir, entries, heads, boundaries: audit_log.boundaries() }
    }

    fn files(&self) -> OutlineFiles {
        OutlineFiles::in_dir(self.dir.path())
    }

    fn start(&self, key: &Key) -> AuditLog {
        let mut audit_log = open(self.dir.path(), &self.heads[ENTRIES as usize]).unwrap();
        audit_log.adopt_boundaries(self.boundaries.clone());
        for bounds in audit_log.missing_outlines(0..ENTRIES) {
            if let Some(outline) = self.files().load(bounds, key) {
                audit_log.adopt_outline(outline);
            }
        }
        audit_log
    }
}

fn save_all(audit_log: &AuditLog, dir: &Path, key: &Key) {
    for number in audit_log.segments_to_outline() {
        OutlineFiles::in_dir(dir).save(&audit_log.outline(number).unwrap(), key).unwrap();
    }
}

#[test]
fn a_read_after_a_start_verifies_only_its_block_and_the_scrub_still_reads_everything() {
    let key = Key::generate(&mut SystemEntropy);
    let node = StoppedNode::new(1, &key);
    let mut audit_log = node.start(&key);
    for (first, end) in [(0, 1), (255, 257), (639, 641), (700, 1_700), (1_919, 1_920)] {
        let read = audit_log.plan_verified(first, end).unwrap().run().unwrap();
        assert_eq!(read, &node.entries[first as usize..end as usize]);
    }
    assert_eq!(audit_log.published_status().get().unverified_entries, 3 * SEGMENT_ENTRIES + 1);
    assert!(audit_log.segments_to_outline().is_empty());

    let path = segment_path(node.dir.path(), 1);
    let intact = fs::read(&path).unwrap();
    let mut damaged = intact.clone();
    damaged[intact.len() / 2] ^= 1;
    fs::write(&path, damaged).unwrap();
    assert_eq!(audit_log.plan_verified(5, 6).unwrap().run().unwrap(), &node.entries[5..6]);
    assert!(audit_log.plan_verified(300, 301).unwrap().run().unwrap_err().is_damage());
    assert!(audit_log.verify_all().unwrap_err().is_damage());

    fs::write(&path, intact).unwrap();
    audit_log.verify_all().unwrap();
    assert_eq!(audit_log.published_status().get().unverified_entries, 0);
    assert_eq!(audit_log.segments_to_outline(), [1, 2, 3]);
}

#[test]
fn a_read_beyond_the_end_of_a_file_that_was_cut_off_before_the_start_finds_damage() {
    let key = Key::generate(&mut SystemEntropy);
    let node = StoppedNode::new(1, &key);
    let path = segment_path(node.dir.path(), 1);
    let intact = fs::read(&path).unwrap();
    fs::write(&path, &intact[..intact.len() / 2]).unwrap();
    let audit_log = node.start(&key);
    assert!(audit_log.plan_verified(639, 640).unwrap().run().unwrap_err().is_damage());
}

#[test]
fn an_outline_counts_only_under_its_key_and_for_its_segment_and_a_scrub_rebuilds_it() {
    let key = Key::generate(&mut SystemEntropy);
    let node = StoppedNode::new(1, &key);
    let needs_scrub = |key: &Key| {
        matches!(node.start(key).plan_verified(700, 701), Err(AuditLogError::Unchecked))
    };
    assert!(!needs_scrub(&key));
    assert!(needs_scrub(&Key::generate(&mut SystemEntropy)));

    let path = node.files().path(2);
    let good = fs::read(&path).unwrap();
    let mut changed = good.clone();
    changed[good.len() - 1] ^= 1;
    let of_other_segment = fs::read(node.files().path(3)).unwrap();
    let of_other_history = fs::read(StoppedNode::new(2, &key).files().path(2)).unwrap();
    for bad in [changed, good[..40].to_vec(), of_other_segment, of_other_history] {
        fs::write(&path, bad).unwrap();
        assert!(needs_scrub(&key));
    }
    let mut audit_log = node.start(&key);
    audit_log.verify_all().unwrap();
    save_all(&audit_log, node.dir.path(), &key);
    assert_eq!(fs::read(&path).unwrap(), good);

    node.files().remove_archived(3).unwrap();
    assert_eq!([1, 2, 3].map(|number| node.files().path(number).exists()), [false, false, true]);
}

#[test]
fn a_proof_after_a_start_reads_less_than_a_block_for_each_leaf() {
    let key = Key::generate(&mut SystemEntropy);
    let node = StoppedNode::new(1, &key);
    let mut audit_log = node.start(&key);
    let mut scrub = audit_log.scrub_for(0, ENTRIES).unwrap();
    audit_log.finish_scrub(scrub.run().unwrap());
    assert!(audit_log.scrub_for(0, ENTRIES).is_none(), "only the newest segment needs a scrub");
    let audit_log = Mutex::new(audit_log);
    let distance = |index: u64| index - audit_log.lock().head_at_or_before(index).unwrap().size;

    // The newest segment has no outline, and gets its subtrees from the first read.
    assert_eq!(distance(ENTRIES - 1), (ENTRIES - 1) % SEGMENT_ENTRIES);
    read_leaf(|| audit_log.lock(), ENTRIES - 1).unwrap();
    for index in [0, 640, 1_023, 1_280, ENTRIES - 1] {
        let proof = inclusion_proof(index, ENTRIES, |at| {
            assert!(distance(at) < 256, "leaf {at}");
            read_leaf(|| audit_log.lock(), at)
        });
        let leaf = &node.entries[index as usize].hash;
        let root = root_from_proof(index, ENTRIES, leaf, &proof.unwrap());
        assert_eq!(root, Some(node.heads[ENTRIES as usize].root()), "entry {index}");
    }
}

#[test]
fn golden_outline() {
    let outline = AuditOutline {
        offsets: vec![45, 300],
        hashes: vec![vec![0xaa_u8; 2].into()],
        subtrees: vec![Vec::<u8>::new().into()],
    };
    let message = outline.encode_to_vec();
    assert_eq!(hex::encode(&message), "0a032dac021202aaaa1a00");
    assert_eq!(
        hex::encode(outline_mac(&Key::from_array(Box::new([1; 32])), b"boundaries", &message)),
        "a3628fd30cbd861099f853eeb383b051eb63ba1187eaa749fba4ce5fc0ce5c18"
    );
}
