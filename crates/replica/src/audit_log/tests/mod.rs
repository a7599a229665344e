//! Tests of truncation, segment changes, reads and damage detection.

mod gaps;
mod outlines;

use std::fs::{self, File};
use std::path::Path;

use conclave_audit::{ChainFields, DomainId, Head, segment};
use conclave_crypto::{Key, SystemEntropy};
use conclave_proto::audit::{ChainEntry, EncryptedEntry};
use conclave_store::{AppendedEntry, AuditStart};

use crate::audit_log::boundaries::BoundaryFile;
use crate::audit_log::error::AuditLogError;
use crate::audit_log::files::AuditLog;
use crate::audit_log::layout::segment_path;

const DOMAIN: DomainId = [7; 16];

/// A chain of `count` entries, and the chain end of each prefix.
fn chain(count: u64) -> (Vec<ChainEntry>, Vec<Head>) {
    chain_of(1, count)
}

fn chain_of(byte: u8, count: u64) -> (Vec<ChainEntry>, Vec<Head>) {
    let mut head = Head::genesis(&DOMAIN);
    let mut ends = vec![head.clone()];
    let mut entries = Vec::new();
    for index in 0..count {
        let mut entry = ChainEntry {
            index,
            sequence: index + 1,
            log_index: index,
            entry: Some(EncryptedEntry {
                key: 1,
                commitment: vec![byte; 32],
                ciphertext: vec![9; 40],
            }),
            ..ChainEntry::default()
        };
        entry.hash = head.append(&ChainFields::from_proto(&entry).unwrap()).to_vec();
        ends.push(head.clone());
        entries.push(entry);
    }
    (entries, ends)
}

fn open(dir: &Path, keep: &Head) -> Result<AuditLog, AuditLogError> {
    AuditLog::open(dir, DOMAIN, AuditStart::genesis(&DOMAIN), Vec::new(), keep)
}

/// Writes ten entries per segment.
fn write(audit_log: &mut AuditLog, entries: &[ChainEntry]) {
    for entry in entries {
        audit_log.append(entry.index / 10 + 1, entry).unwrap();
    }
    audit_log.write().unwrap();
}

fn read(audit_log: &AuditLog, first: u64, end: u64) -> Vec<ChainEntry> {
    audit_log.plan(first, end).unwrap().run().unwrap()
}

fn written(dir: &Path, count: u64) -> (Vec<ChainEntry>, Vec<Head>) {
    let (entries, ends) = chain(count);
    let mut audit_log = open(dir, &ends[0]).unwrap();
    write(&mut audit_log, &entries);
    assert_eq!(read(&audit_log, 0, count), entries);
    (entries, ends)
}

/// Segments end at an anchor and between two anchors, and the log starts in the middle of one.
#[test]
fn applied_entries_give_the_same_files_and_anchors_as_received_entries() {
    let (entries, ends) = chain(1_100);
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [mut received, mut applied] = dirs.each_ref().map(|dir| {
        write(&mut open(dir.path(), &ends[0]).unwrap(), &entries[..7]);
        open(dir.path(), &ends[7]).unwrap()
    });
    for (entry, head) in entries.into_iter().zip(&ends[1..]).skip(7) {
        let segment = entry.index / 384 + 1;
        received.append(segment, &entry).unwrap();
        let step = head.last_step().unwrap();
        applied.append_applied(&AppendedEntry { segment, entry, step }).unwrap();
        assert_eq!(applied.head(), head);
    }
    received.write().unwrap();
    applied.write().unwrap();
    assert_eq!(format!("{:?}", applied.segments), format!("{:?}", received.segments));
    for number in 1..=3 {
        let files = dirs.each_ref().map(|dir| fs::read(segment_path(dir.path(), number)).unwrap());
        assert_eq!(files[0], files[1]);
    }
}

/// The disk became full in the middle of an entry.
#[test]
fn complete_entries_are_readable_before_a_partly_written_entry() {
    let dir = tempfile::tempdir().unwrap();
    let (entries, ends) = written(dir.path(), 5);
    let audit_log = open(dir.path(), &ends[5]).unwrap();
    let file = File::options().write(true).open(segment_path(dir.path(), 1)).unwrap();
    file.set_len(file.metadata().unwrap().len() - 9).unwrap();
    assert_eq!(read(&audit_log, 0, 4), &entries[..4]);
    assert!(audit_log.plan(0, 5).unwrap().run().is_err());
}

#[test]
fn reads_any_range_across_segments() {
    let dir = tempfile::tempdir().unwrap();
    let (entries, ends) = written(dir.path(), 205);
    let audit_log = open(dir.path(), &ends[205]).unwrap();
    for (first, end) in [(0, 0), (0, 1), (9, 11), (63, 66), (100, 205), (204, 205), (205, 205)] {
        assert_eq!(read(&audit_log, first, end), &entries[first as usize..end as usize]);
    }
    assert!(matches!(audit_log.plan(0, 206), Err(AuditLogError::Absent { have: 205, .. })));
}

#[test]
fn cut_back_to_the_snapshot_and_written_again() {
    let dir = tempfile::tempdir().unwrap();
    let (entries, ends) = written(dir.path(), 35);
    for keep in [35, 34, 30, 21, 20, 1, 0] {
        let mut audit_log = open(dir.path(), &ends[keep]).unwrap();
        assert_eq!(audit_log.end(), keep as u64);
        write(&mut audit_log, &entries[keep..]);
        assert_eq!(read(&audit_log, 0, 35), entries);
    }
}

#[test]
fn the_snapshot_of_another_history_cuts_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (_, ends) = written(dir.path(), 15);
    assert!(matches!(open(dir.path(), &chain_of(2, 5).1[5]), Err(AuditLogError::Differs { .. })));
    assert_eq!(open(dir.path(), &ends[15]).unwrap().verify_all().ok(), Some(()));
}

#[test]
fn a_torn_end_beyond_the_snapshot_is_cut() {
    let dir = tempfile::tempdir().unwrap();
    let (_, ends) = written(dir.path(), 15);
    let file = segment_path(dir.path(), 2);
    let bytes = fs::read(&file).unwrap();
    fs::write(&file, &bytes[..bytes.len() - 3]).unwrap();
    assert_eq!(open(dir.path(), &ends[14]).unwrap().end(), 14);
}

/// Runs all checks of a start.
fn open_and_scrub(dir: &Path, keep: &Head) -> Result<AuditLog, AuditLogError> {
    let mut audit_log = open(dir, keep)?;
    audit_log.verify_all()?;
    Ok(audit_log)
}

#[test]
fn older_files_are_read_on_trust_and_scrubbed_after() {
    let dir = tempfile::tempdir().unwrap();
    let (entries, ends) = written(dir.path(), 205);
    let unread = open(dir.path(), &ends[205]).unwrap();
    assert_eq!(unread.published_status().get().unverified_entries, 201);
    assert_eq!(read(&unread, 37, 62), &entries[37..62]);
    let checked = open_and_scrub(dir.path(), &ends[205]).unwrap();
    assert_eq!(checked.published_status().get().unverified_entries, 0);
    assert_eq!(read(&checked, 37, 62), &entries[37..62]);
}

#[test]
fn damage_below_the_snapshot_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let (_, ends) = written(dir.path(), 35);
    for number in 1..=4 {
        let file = segment_path(dir.path(), number);
        let bytes = fs::read(&file).unwrap();
        // Any byte, in any file.
        for place in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[place] ^= 1;
            fs::write(&file, flipped).unwrap();
            let found = open_and_scrub(dir.path(), &ends[35]);
            assert!(found.is_err(), "byte {place} of file {number}");
        }
        // Cut short below the snapshot, or gone.
        fs::write(&file, &bytes[..bytes.len() - 3]).unwrap();
        assert!(open_and_scrub(dir.path(), &ends[35]).is_err());
        fs::remove_file(&file).unwrap();
        assert!(matches!(
            open(dir.path(), &ends[35]),
            Err(AuditLogError::Differs { named: 35, .. })
        ));
        fs::write(&file, &bytes).unwrap();
    }
    // Another history of the same length.
    let other = &chain_of(2, 35).1[35];
    assert!(matches!(open(dir.path(), other), Err(AuditLogError::Differs { found: 35, .. })));
    assert!(open_and_scrub(dir.path(), &ends[35]).is_ok());
}

#[test]
fn files_of_two_histories_do_not_join() {
    let dir = tempfile::tempdir().unwrap();
    let (_, ends) = written(dir.path(), 25);
    let first = segment_path(dir.path(), 1);
    let mut bytes = fs::read(&first).unwrap()[..segment::HEADER_LEN].to_vec();
    bytes.extend(chain_of(2, 10).0.iter().flat_map(segment::encode_frame));
    fs::write(&first, bytes).unwrap();
    assert!(matches!(
        open_and_scrub(dir.path(), &ends[25]),
        Err(AuditLogError::Chain { file, .. }) if file == segment_path(dir.path(), 2)
    ));
}

#[test]
fn verified_reads_cover_any_range_after_the_scrub() {
    let dir = tempfile::tempdir().unwrap();
    let (entries, ends) = written(dir.path(), 600);
    let unchecked = open(dir.path(), &ends[305]).unwrap();
    assert!(matches!(unchecked.plan_verified(300, 305), Err(AuditLogError::Unchecked)));
    let mut audit_log = open_and_scrub(dir.path(), &ends[305]).unwrap();
    write(&mut audit_log, &entries[305..]);
    let edges = [0, 1, 10, 255, 256, 257, 300, 301, 305, 306, 512, 599, 600];
    for first in edges {
        for end in edges.into_iter().filter(|end| *end >= first) {
            let read = audit_log.plan_verified(first, end).unwrap().run().unwrap();
            assert_eq!(read, &entries[first as usize..end as usize]);
        }
    }
}

/// An attacker replaces all files with another valid chain.
#[test]
fn a_history_that_changes_after_the_start_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (_, ends) = written(dir.path(), 25);
    let mut unchecked = open(dir.path(), &ends[25]).unwrap();
    let checked = open_and_scrub(dir.path(), &ends[25]).unwrap();
    write(&mut open(dir.path(), &ends[0]).unwrap(), &chain_of(2, 25).0);
    assert!(matches!(unchecked.verify_all(), Err(AuditLogError::Changed { .. })));
    for first in 0..25 {
        let read = checked.plan_verified(first, first + 1).unwrap().run();
        assert!(matches!(read, Err(AuditLogError::Changed { .. })));
    }
}

fn start_at(entries: &[ChainEntry], segment: u64) -> AuditStart {
    let mut head = Head::genesis(&DOMAIN);
    for entry in &entries[..(segment as usize - 1) * 10] {
        head.verify_and_append(entry).unwrap();
    }
    AuditStart { segment, head }
}

/// The archiving comes before or after the scrub, and ends in an older file or at the newest file.
#[test]
fn archived_segments_leave_and_the_rest_stays_verified() {
    for (segment, is_scrubbed) in [(2, false), (4, false), (5, false), (2, true), (5, true)] {
        let dir = tempfile::tempdir().unwrap();
        let (entries, ends) = chain(45);
        write(&mut open(dir.path(), &ends[0]).unwrap(), &entries[..35]);
        let opened = if is_scrubbed { open_and_scrub } else { open };
        let mut audit_log = opened(dir.path(), &ends[35]).unwrap();
        write(&mut audit_log, &entries[35..]);
        let start = start_at(&entries, segment);
        let first = start.head.size;
        audit_log.advance_start(start).unwrap().remove();
        audit_log.verify_all().unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count() as u64, 6 - segment);
        let kept = audit_log.plan_verified(first, 45).unwrap().run().unwrap();
        assert_eq!(kept, &entries[first as usize..]);
        assert!(matches!(audit_log.plan(first - 1, 45), Err(AuditLogError::Archived { .. })));
    }
}

#[test]
fn a_start_finishes_an_archiving_and_finds_any_other_missing_segment() {
    let dir = tempfile::tempdir().unwrap();
    let (entries, ends) = written(dir.path(), 45);
    let start = start_at(&entries, 3);
    let reopen = |start: &AuditStart| {
        AuditLog::open(dir.path(), DOMAIN, start.clone(), Vec::new(), &ends[45])?.verify_all()
    };
    // A crash interrupts the removal.
    fs::remove_file(segment_path(dir.path(), 1)).unwrap();
    reopen(&start).unwrap();
    assert!(!segment_path(dir.path(), 2).exists());
    assert!(reopen(&start_at(&chain_of(2, 45).0, 3)).is_err(), "the start of another history");
    fs::remove_file(segment_path(dir.path(), 3)).unwrap();
    assert!(matches!(reopen(&start), Err(AuditLogError::Differs { .. })));
}

/// The node crashes after it has written the entries of a received snapshot, before the rename.
#[test]
fn a_skip_over_archived_entries_counts_only_with_its_snapshot() {
    for segment in [3, 5] {
        let dir = tempfile::tempdir().unwrap();
        let (entries, ends) = chain(55);
        let mut audit_log = open(dir.path(), &ends[0]).unwrap();
        write(&mut audit_log, &entries[..15]);
        let start = start_at(&entries, segment);
        let first = start.head.size;
        audit_log.skip_to(start).unwrap();
        write(&mut audit_log, &entries[first as usize..]);
        assert_eq!(read(&audit_log, first, 55), &entries[first as usize..]);
        assert_eq!(read(&open_and_scrub(dir.path(), &ends[15]).unwrap(), 0, 15), &entries[..15]);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}

#[test]
fn saved_boundaries_let_each_file_be_verified_alone_and_count_only_under_their_key() {
    let (dir, key) = (tempfile::tempdir().unwrap(), Key::generate(&mut SystemEntropy));
    let (entries, ends) = written(dir.path(), 95);
    let file = BoundaryFile::in_dir(dir.path());
    file.save(&open_and_scrub(dir.path(), &ends[95]).unwrap().boundaries(), Some(&key)).unwrap();
    assert!(file.load(None).is_empty());
    assert!(file.load(Some(&Key::generate(&mut SystemEntropy))).is_empty());

    let mut audit_log = open(dir.path(), &ends[95]).unwrap();
    assert_eq!(audit_log.scrub_for(42, 43).unwrap().files(), 10);
    audit_log.adopt_boundaries(file.load(Some(&key)));
    let mut scrub = audit_log.scrub_for(42, 43).unwrap();
    assert_eq!(scrub.files(), 1);
    audit_log.finish_scrub(scrub.run().unwrap());
    assert_eq!(audit_log.plan_verified(42, 50).unwrap().run().unwrap(), &entries[42..50]);
    assert!(matches!(audit_log.plan_verified(42, 51), Err(AuditLogError::Unchecked)));

    // A valid chain from the right boundary, with one other entry.
    let (mut head, mut forged) = (ends[20].clone(), entries[20..30].to_vec());
    forged[9].time_ms += 1;
    let mut bytes = fs::read(segment_path(dir.path(), 3)).unwrap()[..segment::HEADER_LEN].to_vec();
    for entry in &mut forged {
        entry.hash = head.append(&ChainFields::from_proto(entry).unwrap()).to_vec();
        bytes.extend(segment::encode_frame(entry));
    }
    fs::write(segment_path(dir.path(), 3), bytes).unwrap();
    assert!(matches!(audit_log.verify_all(), Err(AuditLogError::Changed { first: 20, end: 30 })));
}

/// An in-memory file system with a limited number of files.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn mounted(files: usize) -> Option<Self> {
        if !conclave_prerequisites::has_root() {
            return None;
        }
        let disk = Self(tempfile::tempdir().unwrap());
        disk.mount(&format!("size=1m,nr_inodes={}", files + 1));
        Some(disk)
    }

    fn grow(&self, files: usize) {
        self.mount(&format!("remount,nr_inodes={}", files + 1));
    }

    fn mount(&self, options: &str) {
        let mut mount = std::process::Command::new("mount");
        let mounted =
            mount.args(["-t", "tmpfs", "-o", options, "none"]).arg(self.0.path()).status();
        assert!(
            mounted.unwrap().success(),
            "mounting needs root; CONCLAVE_NO_FAULTS=1 leaves it out"
        );
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = std::process::Command::new("umount").arg("-l").arg(self.0.path()).status();
    }
}

#[test]
fn a_new_segment_waits_for_disk_space() {
    let Some(disk) = SmallDisk::mounted(2) else { return };
    let (entries, ends) = chain(45);
    let mut audit_log = open(disk.0.path(), &ends[0]).unwrap();
    write(&mut audit_log, &entries[..15]);
    write(&mut audit_log, &entries[15..35]);
    assert!(audit_log.pending_bytes() > 0, "the disk was to be full");
    assert!(audit_log.unsynced().is_err(), "no snapshot may name what is not on the disk");
    assert!(matches!(audit_log.plan(0, 35), Err(AuditLogError::Absent { have: 15, .. })));
    assert_eq!(audit_log.plan_verified(0, 15).unwrap().run().unwrap(), &entries[..15]);

    disk.grow(100);
    write(&mut audit_log, &entries[35..]);
    assert_eq!(audit_log.pending_bytes(), 0);
    assert_eq!(read(&audit_log, 0, 45), entries);
    audit_log.sync().unwrap();
    drop(audit_log);
    let audit_log = open(disk.0.path(), &ends[45]).unwrap();
    assert_eq!(read(&audit_log, 0, 45), entries);
}
