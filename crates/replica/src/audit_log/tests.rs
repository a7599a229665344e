//! Tests of truncation, segment changes, reads and damage detection.

use std::fs::{self, File};
use std::path::Path;

use conclave_audit::{DomainId, Head, StepData, segment};
use conclave_proto::audit::{SealedEntry, Step};

use super::error::SegmentsError;
use super::files::Segments;
use super::layout::{ChainEnd, path_of};

const DOMAIN: DomainId = [7; 16];

/// A chain of `count` entries, and the chain end of each prefix.
fn chain(count: u64) -> (Vec<Step>, Vec<ChainEnd>) {
    chain_of(1, count)
}

fn chain_of(byte: u8, count: u64) -> (Vec<Step>, Vec<ChainEnd>) {
    let mut head = Head::genesis(&DOMAIN);
    let mut ends = vec![ChainEnd { size: 0, hash: head.hash }];
    let mut steps = Vec::new();
    for index in 0..count {
        let mut step = Step {
            index,
            sequence: index + 1,
            log_index: index,
            entry: Some(SealedEntry { key: 1, commitment: vec![byte; 32], sealed: vec![9; 40] }),
            ..Step::default()
        };
        step.hash = head.append(&StepData::from_proto(&step).unwrap()).to_vec();
        ends.push(ChainEnd { size: head.size, hash: head.hash });
        steps.push(step);
    }
    (steps, ends)
}

/// Writes ten entries per segment.
fn write(segments: &mut Segments, steps: &[Step]) {
    for step in steps {
        segments.append(step.index / 10 + 1, step).unwrap();
    }
    segments.write().unwrap();
}

fn read(segments: &Segments, first: u64, end: u64) -> Vec<Step> {
    segments.plan(first, end).unwrap().run().unwrap()
}

fn written(dir: &Path, count: u64) -> (Vec<Step>, Vec<ChainEnd>) {
    let (steps, ends) = chain(count);
    let mut segments = Segments::open(dir, DOMAIN, ends[0]).unwrap();
    write(&mut segments, &steps);
    assert_eq!(read(&segments, 0, count), steps);
    (steps, ends)
}

/// The disk became full in the middle of an entry.
#[test]
fn whole_steps_are_read_before_one_that_is_not_written_yet() {
    let dir = tempfile::tempdir().unwrap();
    let (steps, ends) = written(dir.path(), 5);
    let segments = Segments::open(dir.path(), DOMAIN, ends[5]).unwrap();
    let file = File::options().write(true).open(path_of(dir.path(), 1)).unwrap();
    file.set_len(file.metadata().unwrap().len() - 9).unwrap();
    assert_eq!(read(&segments, 0, 4), &steps[..4]);
    assert!(segments.plan(0, 5).unwrap().run().is_err());
}

#[test]
fn reads_any_range_across_segments() {
    let dir = tempfile::tempdir().unwrap();
    let (steps, ends) = written(dir.path(), 205);
    let segments = Segments::open(dir.path(), DOMAIN, ends[205]).unwrap();
    for (first, end) in [(0, 0), (0, 1), (9, 11), (63, 66), (100, 205), (204, 205), (205, 205)] {
        assert_eq!(read(&segments, first, end), &steps[first as usize..end as usize]);
    }
    assert!(matches!(segments.plan(0, 206), Err(SegmentsError::Absent { have: 205, .. })));
}

#[test]
fn cut_back_to_the_snapshot_and_written_again() {
    let dir = tempfile::tempdir().unwrap();
    let (steps, ends) = written(dir.path(), 35);
    for keep in [35, 34, 30, 21, 20, 1, 0] {
        let mut segments = Segments::open(dir.path(), DOMAIN, ends[keep]).unwrap();
        assert_eq!(segments.end(), keep as u64);
        write(&mut segments, &steps[keep..]);
        assert_eq!(read(&segments, 0, 35), steps);
    }
}

#[test]
fn a_torn_end_beyond_the_snapshot_is_cut() {
    let dir = tempfile::tempdir().unwrap();
    let (_, ends) = written(dir.path(), 15);
    let file = path_of(dir.path(), 2);
    let bytes = fs::read(&file).unwrap();
    fs::write(&file, &bytes[..bytes.len() - 3]).unwrap();
    assert_eq!(Segments::open(dir.path(), DOMAIN, ends[14]).unwrap().end(), 14);
}

/// Runs all checks of a start.
fn open_and_scrub(dir: &Path, keep: ChainEnd) -> Result<Segments, SegmentsError> {
    let mut segments = Segments::open(dir, DOMAIN, keep)?;
    segments.checked(segments.scrub().run(|| true)?);
    Ok(segments)
}

#[test]
fn older_files_are_read_on_trust_and_scrubbed_after() {
    let dir = tempfile::tempdir().unwrap();
    let (steps, ends) = written(dir.path(), 205);
    let unread = Segments::open(dir.path(), DOMAIN, ends[205]).unwrap();
    assert_eq!(unread.scrub().files(), 20);
    assert_eq!(read(&unread, 37, 62), &steps[37..62]);
    let checked = open_and_scrub(dir.path(), ends[205]).unwrap();
    assert_eq!(checked.scrub().files(), 0);
    assert_eq!(read(&checked, 37, 62), &steps[37..62]);
}

#[test]
fn damage_below_the_snapshot_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let (_, ends) = written(dir.path(), 35);
    for number in 1..=4 {
        let file = path_of(dir.path(), number);
        let bytes = fs::read(&file).unwrap();
        // Any byte, in any file.
        for place in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[place] ^= 1;
            fs::write(&file, flipped).unwrap();
            let found = open_and_scrub(dir.path(), ends[35]);
            assert!(found.is_err(), "byte {place} of file {number}");
        }
        // Cut short below the snapshot, or gone.
        fs::write(&file, &bytes[..bytes.len() - 3]).unwrap();
        assert!(open_and_scrub(dir.path(), ends[35]).is_err());
        fs::remove_file(&file).unwrap();
        assert!(matches!(
            Segments::open(dir.path(), DOMAIN, ends[35]),
            Err(SegmentsError::Differs { named: 35, .. })
        ));
        fs::write(&file, &bytes).unwrap();
    }
    // Another history of the same length.
    let other = ChainEnd { hash: [0; 32], ..ends[35] };
    assert!(matches!(
        Segments::open(dir.path(), DOMAIN, other),
        Err(SegmentsError::Differs { found: 35, .. })
    ));
    assert!(open_and_scrub(dir.path(), ends[35]).is_ok());
}

#[test]
fn files_of_two_histories_do_not_join() {
    let dir = tempfile::tempdir().unwrap();
    let (_, ends) = written(dir.path(), 25);
    let first = path_of(dir.path(), 1);
    let mut bytes = fs::read(&first).unwrap()[..segment::HEADER_LEN].to_vec();
    bytes.extend(chain_of(2, 10).0.iter().flat_map(segment::encode_frame));
    fs::write(&first, bytes).unwrap();
    assert!(matches!(
        open_and_scrub(dir.path(), ends[25]),
        Err(SegmentsError::Chain { file, .. }) if file == path_of(dir.path(), 2)
    ));
}

#[test]
fn verified_reads_cover_any_range_after_the_scrub() {
    let dir = tempfile::tempdir().unwrap();
    let (steps, ends) = written(dir.path(), 600);
    let unchecked = Segments::open(dir.path(), DOMAIN, ends[305]).unwrap();
    assert!(matches!(unchecked.plan_verified(300, 305), Err(SegmentsError::Unchecked)));
    let mut segments = open_and_scrub(dir.path(), ends[305]).unwrap();
    write(&mut segments, &steps[305..]);
    let edges = [0, 1, 10, 255, 256, 257, 300, 301, 305, 306, 512, 599, 600];
    for first in edges {
        for end in edges.into_iter().filter(|end| *end >= first) {
            let read = segments.plan_verified(first, end).unwrap().run().unwrap();
            assert_eq!(read, &steps[first as usize..end as usize]);
        }
    }
}

/// An attacker replaces all files with another valid chain.
#[test]
fn a_history_that_changes_after_the_start_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (_, ends) = written(dir.path(), 25);
    let unchecked = Segments::open(dir.path(), DOMAIN, ends[25]).unwrap();
    let checked = open_and_scrub(dir.path(), ends[25]).unwrap();
    write(&mut Segments::open(dir.path(), DOMAIN, ends[0]).unwrap(), &chain_of(2, 25).0);
    assert!(matches!(unchecked.scrub().run(|| true), Err(SegmentsError::Changed { .. })));
    for first in 0..25 {
        let read = checked.plan_verified(first, first + 1).unwrap().run();
        assert!(matches!(read, Err(SegmentsError::Changed { .. })));
    }
}

/// An in-memory file system with a limited number of files.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn mounted(files: usize) -> Option<Self> {
        if std::env::var_os("CONCLAVE_NO_FAULTS").is_some() {
            eprintln!("!! CONCLAVE_NO_FAULTS is set: a full disk is not tested");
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
fn a_segment_that_finds_no_room_to_begin_waits_for_it() {
    let Some(disk) = SmallDisk::mounted(2) else { return };
    let (steps, ends) = chain(45);
    let mut segments = Segments::open(disk.0.path(), DOMAIN, ends[0]).unwrap();
    write(&mut segments, &steps[..15]);
    write(&mut segments, &steps[15..35]);
    assert!(segments.pending_bytes() > 0, "the disk was to be full");
    assert!(segments.unsynced().is_err(), "no snapshot may name what is not on the disk");
    assert!(matches!(segments.plan(0, 35), Err(SegmentsError::Absent { have: 15, .. })));
    assert_eq!(segments.plan_verified(0, 15).unwrap().run().unwrap(), &steps[..15]);

    disk.grow(100);
    write(&mut segments, &steps[35..]);
    assert_eq!(segments.pending_bytes(), 0);
    assert_eq!(read(&segments, 0, 45), steps);
    segments.sync().unwrap();
    drop(segments);
    let segments = Segments::open(disk.0.path(), DOMAIN, ends[45]).unwrap();
    assert_eq!(read(&segments, 0, 45), steps);
}
