//! Scans the audit files at a start. The chain must reach the end that the last durable snapshot
//! names. Later entries are truncated, because the replay writes them again.
//!
//! The audit log is a hash chain in numbered files (*segments*). A start verifies only the file in
//! which the snapshot's chain ends, and the *scrub* verifies the older files later, also with
//! `scan`. A scan collects *anchors*: chain hashes at intervals, which stay in memory to verify
//! later reads.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use conclave_audit::segment::{HEADER_LEN, Header, Reader, parse_header};
use conclave_audit::{DomainId, check_chain_entry};
use conclave_store::AuditStart;

use super::error::AuditLogError;
use super::layout::{ANCHOR_INTERVAL, ChainEnd, Segment, segment_path};
use crate::disk::{FileError, OnFile, no_follow, sync_dir};

/// Durably removes everything before `start` and after `keep`. Returns the remaining segments, and
/// the anchors of the last file. Reads only the headers of the older files.
pub(super) fn truncate_to(
    dir: &Path,
    domain: DomainId,
    start: &AuditStart,
    keep: ChainEnd,
) -> Result<(Vec<Segment>, Vec<ChainEnd>), AuditLogError> {
    let mut files = list_files(dir)?;
    let mut segments = segments_from_headers(&mut files, domain, start, keep)?;
    let before = ChainEnd::of(&start.head);
    // If older files exist, only the scrub can find the hash before the last file's first entry.
    let mut anchors = Vec::from_iter((segments.len() <= 1).then_some(before));
    if let Some(Segment { number, first, .. }) = segments.pop() {
        let path = segment_path(dir, number);
        let header = Header { number, first_index: first, domain };
        segments.push(scan(&path, header, &mut anchors, keep.size)?);
    }
    let at = *anchors.last().unwrap_or(&before);
    if at != keep {
        let (dir, found, named) = (dir.to_owned(), at.size, keep.size);
        return Err(AuditLogError::Differs { dir, found, named });
    }
    // Change files only after the chain has matched the snapshot.
    if let Some(last) = segments.last() {
        truncate_file(&segment_path(dir, last.number), last.bytes)?;
    }
    for path in files.into_values() {
        fs::remove_file(&path).on(&path)?;
    }
    sync_dir(dir).on(dir)?;
    Ok((segments, anchors))
}

/// Takes the segments from `start` on that begin before `keep` out of `files`, according to their headers.
fn segments_from_headers(
    files: &mut BTreeMap<u64, PathBuf>,
    domain: DomainId,
    start: &AuditStart,
    keep: ChainEnd,
) -> Result<Vec<Segment>, AuditLogError> {
    let mut segments: Vec<Segment> = Vec::new();
    loop {
        let number = start.segment + segments.len() as u64;
        let Some(path) = files.get(&number) else { return Ok(segments) };
        let mut head = Vec::new();
        let file = File::open(path).on(path)?;
        let bytes = file.metadata().on(path)?.len();
        file.take(HEADER_LEN as u64).read_to_end(&mut head).on(path)?;
        let header = match parse_header(&head) {
            Ok(header) => header,
            // A crash may have torn the header of a new file. If the file was needed, the chain end
            // will differ.
            Err(_) if !segments.is_empty() => return Ok(segments),
            Err(_) if keep.size == 0 => return Ok(segments),
            Err(source) => return Err(AuditLogError::Header { file: path.clone(), source }),
        };
        let begins = match segments.last() {
            Some(last) => header.first_index > last.first,
            None => header.first_index == start.head.size,
        };
        if header.number != number || header.domain != domain || !begins {
            return Err(AuditLogError::Misplaced { file: path.clone() });
        }
        if header.first_index >= keep.size {
            return Ok(segments);
        }
        if let Some(last) = segments.last_mut() {
            last.end = header.first_index;
        }
        files.remove(&number);
        segments.push(Segment { bytes, ..Segment::new(number, header.first_index) });
    }
}

pub(super) fn list_files(dir: &Path) -> Result<BTreeMap<u64, PathBuf>, FileError> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir).on(dir)? {
        let path = entry.on(dir)?.path();
        let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
        let is_segment = path.extension().is_some_and(|extension| extension == "seg");
        if let (true, Ok(number)) = (is_segment, u64::from_str_radix(stem, 16)) {
            files.insert(number, path);
        }
    }
    Ok(files)
}

/// Verifies one file's entries before index `until`, which must follow the last of `anchors`.
/// Without anchors, the first entry's own hash is trusted. Afterwards, the last anchor is the end
/// of the chain.
pub(super) fn scan(
    path: &Path,
    expected: Header,
    anchors: &mut Vec<ChainEnd>,
    until: u64,
) -> Result<Segment, AuditLogError> {
    let mut bytes = Vec::new();
    File::open(path).and_then(|mut file| file.read_to_end(&mut bytes)).on(path)?;
    let file = || path.to_owned();
    let header =
        parse_header(&bytes).map_err(|source| AuditLogError::Header { file: file(), source })?;
    if header != expected {
        return Err(AuditLogError::Misplaced { file: file() });
    }
    let mut segment = Segment::new(header.number, header.first_index);
    let mut reader = Reader::resume(&bytes[HEADER_LEN..], HEADER_LEN as u64, header.first_index);
    let mut at = anchors.last().copied();
    while segment.end < until {
        let offset = reader.offset();
        let frame =
            reader.next_frame().map_err(|source| AuditLogError::Frame { file: file(), source })?;
        let Some(frame) = frame else { break };
        if let Some(before) = at {
            check_chain_entry(&before.hash, segment.end, &frame.chain_entry)
                .map_err(|source| AuditLogError::Chain { file: file(), offset, source })?;
        }
        segment.add_entry(frame.end);
        at = Some(ChainEnd::after(&frame.chain_entry));
        if anchors.is_empty() || segment.end.is_multiple_of(ANCHOR_INTERVAL) {
            anchors.extend(at);
        }
    }
    anchors.extend(at.filter(|at| anchors.last() != Some(at)));
    Ok(segment)
}

fn truncate_file(path: &Path, bytes: u64) -> Result<(), FileError> {
    let file = no_follow().write(true).open(path).on(path)?;
    file.set_len(bytes).on(path)?;
    file.sync_all().on(path)
}
