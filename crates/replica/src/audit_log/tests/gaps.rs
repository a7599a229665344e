//! Tests of an audit log that lacks older entries. A segment has ten entries.

use std::fs;
use std::path::Path;

use conclave_audit::Head;
use conclave_audit::segment::encode_frame;
use conclave_proto::audit::ChainEntry;
use conclave_store::AuditStart;

use super::{DOMAIN, chain, chain_of, open, start_at, write, written};
use crate::audit_log::layout::segment_path;
use crate::audit_log::{AuditLog, AuditLogError, ChainPosition, FetchedSegment, Gap, open_gaps};

fn position(ends: &[Head], segment: u64) -> ChainPosition {
    ChainPosition { segment, head: ends[(segment as usize - 1) * 10].clone() }
}

/// A log with the first `had` entries, and the entries 50 to 54.
fn partial(dir: &Path, had: usize) -> AuditLog {
    let (entries, ends) = chain(55);
    let mut audit_log = open(dir, &ends[0]).unwrap();
    write(&mut audit_log, &entries[..had]);
    audit_log.leave_gap(position(&ends, 6)).unwrap();
    write(&mut audit_log, &entries[50..]);
    audit_log
}

/// Starts with a snapshot at entry 55 that names `gaps`.
fn restart(dir: &Path, gaps: &[Gap]) -> Result<AuditLog, AuditLogError> {
    let start = AuditStart::genesis(&DOMAIN);
    let gaps = open_gaps(dir, DOMAIN, &start, gaps.to_vec());
    let mut audit_log = AuditLog::open(dir, DOMAIN, start, gaps, &chain(55).1[55])?;
    audit_log.verify_all()?;
    Ok(audit_log)
}

fn store(
    dir: &Path,
    gap: &Gap,
    start: ChainPosition,
    entries: &[ChainEntry],
) -> Result<FetchedSegment, AuditLogError> {
    let frames: Vec<u8> = entries.iter().flat_map(encode_frame).collect();
    FetchedSegment::store(dir, DOMAIN, gap, start, &frames)
}

fn fetch_last(dir: &Path, gap: &Gap) -> FetchedSegment {
    let ((entries, ends), end) = (chain(55), gap.until.head.size as usize);
    store(dir, gap, position(&ends, gap.until.segment - 1), &entries[end - 10..end]).unwrap()
}

fn read(audit_log: &AuditLog, first: u64, end: u64) -> Result<Vec<ChainEntry>, AuditLogError> {
    audit_log.plan_verified(first, end)?.run()
}

/// The older entries end nowhere, inside a segment, with a segment, and just before the new one.
#[test]
fn a_gap_closes_with_a_crash_after_every_step() {
    let complete = tempfile::tempdir().unwrap();
    let (entries, _) = written(complete.path(), 55);
    for had in [0, 15, 20, 49] {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let mut gaps = partial(dir, had).gaps().to_vec();
        while let Some(gap) = gaps.last().cloned() {
            let end = gap.until.head.size;
            drop(fetch_last(dir, &gap));
            let mut audit_log = restart(dir, &gaps).unwrap();
            assert_eq!(audit_log.gaps(), gaps);
            assert_eq!(read(&audit_log, 0, had as u64).unwrap(), &entries[..had]);
            assert_eq!(read(&audit_log, end, 55).unwrap(), &entries[end as usize..]);
            assert!(matches!(read(&audit_log, end - 1, 55), Err(AuditLogError::NotFetched { .. })));

            let fetched = fetch_last(dir, &gap);
            fetched.rename().unwrap();
            restart(dir, &gaps).unwrap();
            audit_log.fill(fetched);
            gaps = audit_log.gaps().to_vec();
            if gaps.is_empty() {
                assert_eq!(read(&audit_log, 0, 55).unwrap(), entries);
            }
        }
        assert_eq!(read(&restart(dir, &[]).unwrap(), 0, 55).unwrap(), entries);
        for number in 1..=6 {
            let bytes = |dir| fs::read(segment_path(dir, number)).unwrap();
            assert!(bytes(dir) == bytes(complete.path()), "segment {number}");
        }
    }
}

/// The node crashes after it has written the newest segment, before the snapshot's rename.
#[test]
fn a_gap_counts_only_with_its_snapshot() {
    let (entries, ends) = chain(55);
    for had in [0, 15, 49] {
        let dir = tempfile::tempdir().unwrap();
        drop(partial(dir.path(), had));
        let mut audit_log = open(dir.path(), &ends[had]).unwrap();
        write(&mut audit_log, &entries[had..]);
        audit_log.verify_all().unwrap();
        assert_eq!(read(&audit_log, 0, 55).unwrap(), entries);
    }
}

#[test]
fn a_missing_or_damaged_segment_outside_the_gap_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut audit_log = partial(dir, 15);
    let fetched = fetch_last(dir, &audit_log.gaps()[0]);
    fetched.rename().unwrap();
    audit_log.fill(fetched);
    let gaps = audit_log.gaps();
    for number in [1, 2, 5, 6] {
        let file = segment_path(dir, number);
        let bytes = fs::read(&file).unwrap();
        let mut flipped = bytes.clone();
        flipped[bytes.len() / 2] ^= 1;
        for damaged in [&flipped[..], &bytes[..bytes.len() - 3]] {
            fs::write(&file, damaged).unwrap();
            assert!(restart(dir, gaps).unwrap_err().is_damage(), "segment {number}");
        }
        fs::remove_file(&file).unwrap();
        assert!(restart(dir, gaps).unwrap_err().is_damage(), "segment {number}");
        fs::write(&file, bytes).unwrap();
    }
    restart(dir, gaps).unwrap();
}

#[test]
fn a_fetched_segment_must_lead_to_the_end_of_the_gap() {
    let dir = tempfile::tempdir().unwrap();
    let ((entries, ends), (others, other_ends)) = (chain(55), chain_of(2, 55));
    let gap = partial(dir.path(), 0).gaps()[0].clone();
    let mut changed = entries[40..50].to_vec();
    changed[0].time_ms += 1;
    let frontier: Vec<_> = other_ends[40].frontier().iter().map(|node| node.to_vec()).collect();
    let head = Head::from_parts(40, &ends[40].hash, &frontier).unwrap();
    for (what, start, sent) in [
        ("another history", position(&other_ends, 5), &others[40..50]),
        ("a changed first entry", position(&ends, 5), &changed[..]),
        ("too few entries", position(&ends, 5), &entries[40..49]),
        ("too many entries", position(&ends, 5), &entries[40..51]),
        ("no entry", ChainPosition { segment: 5, head: ends[50].clone() }, &[]),
        ("another frontier", ChainPosition { segment: 5, head }, &entries[40..50]),
    ] {
        let stored = store(dir.path(), &gap, start, sent);
        assert!(matches!(stored, Err(AuditLogError::Fetched { number: 5 })), "{what}");
    }
}

#[test]
fn copied_files_close_a_gap_only_if_all_of_them_fit() {
    let [dir, complete, other] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (entries, ends) = written(complete.path(), 55);
    write(&mut open(other.path(), &ends[0]).unwrap(), &chain_of(2, 55).0);
    let gaps = partial(dir.path(), 15).gaps().to_vec();
    for (from, number) in [(&complete, 2), (&complete, 3), (&complete, 5), (&other, 4)] {
        fs::copy(segment_path(from.path(), number), segment_path(dir.path(), number)).unwrap();
        assert_eq!(restart(dir.path(), &gaps).unwrap().gaps(), gaps);
    }
    fs::copy(segment_path(complete.path(), 4), segment_path(dir.path(), 4)).unwrap();
    assert_eq!(read(&restart(dir.path(), &gaps).unwrap(), 0, 55).unwrap(), entries);
}

#[test]
fn an_archiving_shortens_or_ends_a_gap() {
    let (entries, ends) = chain(55);
    for (segment, missing) in [(2, 35), (3, 30), (5, 10), (6, 0)] {
        let dir = tempfile::tempdir().unwrap();
        let (mut audit_log, start) = (partial(dir.path(), 15), start_at(&entries, segment));
        let stored = audit_log.gaps().to_vec();
        audit_log.advance_start(start.clone()).unwrap().remove();
        assert_eq!(audit_log.published_status().get().missing_entries(), missing);
        let gaps = open_gaps(dir.path(), DOMAIN, &start, stored);
        assert_eq!(gaps, audit_log.gaps());
        AuditLog::open(dir.path(), DOMAIN, start, gaps, &ends[55]).unwrap().verify_all().unwrap();
    }
}
