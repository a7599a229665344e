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

use conclave_audit::segment::{
    FRAME_OVERHEAD, HEADER_LEN, Header, HeaderError, MAX_PAYLOAD, Reader, parse_header,
};
use conclave_audit::{DomainId, Head, check_chain_entry};
use conclave_store::AuditStart;

use super::error::AuditLogError;
use super::gap::Gap;
use super::layout::{ANCHOR_INTERVAL, ChainEnd, ChainPosition, Segment, segment_path};
use crate::disk::{FileError, OnFile, no_follow, sync_dir};

/// Durably removes everything before `start` and after `keep`. Returns the remaining segments,
/// which must have all entries outside the `gaps`. Reads only the headers of the older files.
pub(super) fn truncate_to(
    dir: &Path,
    domain: DomainId,
    start: &AuditStart,
    gaps: &[Gap],
    keep: ChainEnd,
) -> Result<Vec<Segment>, AuditLogError> {
    let differs = |found| AuditLogError::Differs { dir: dir.to_owned(), found, named: keep.size };
    let mut files = list_files(dir)?;
    let (mut segments, mut from) = (Vec::new(), &ChainPosition::from(start));
    for gap in gaps {
        let ChainPosition { segment: number, head } = &gap.after;
        // The files inside a gap stay, because an operator may be copying the missing files.
        let mut newer = files.split_off(&(number + 1));
        if head.size > from.head.size {
            segments.extend(segments_from_headers(&mut files, domain, from, head.size)?);
            match segments.last_mut() {
                Some(last) if last.number == *number => last.end = head.size,
                last => return Err(differs(last.map_or(from.head.size, |last| last.first))),
            }
        }
        files.append(&mut newer);
        files.retain(|number, _| !gap.segments().contains(number));
        from = &gap.until;
    }
    let mut newest = segments_from_headers(&mut files, domain, from, keep.size)?;
    let mut at = ChainEnd::of(&from.head);
    if let Some(Segment { number, first, mut before, .. }) = newest.pop() {
        let header = Header { number, first_index: first, domain };
        let last = scan(&segment_path(dir, number), header, before.as_mut(), keep.size)?;
        at = *last.anchors.last().unwrap_or(&at);
        newest.push(last);
    }
    if at != keep {
        return Err(differs(at.size));
    }
    // Change files only after the chain has matched the snapshot.
    if let Some(last) = newest.last() {
        truncate_file(&segment_path(dir, last.number), last.bytes)?;
    }
    for path in files.into_values() {
        fs::remove_file(&path).on(&path)?;
    }
    sync_dir(dir).on(dir)?;
    segments.extend(newest);
    Ok(segments)
}

/// Takes the segments from `start` on that begin before the entry `end` out of `files`, according
/// to their headers.
fn segments_from_headers(
    files: &mut BTreeMap<u64, PathBuf>,
    domain: DomainId,
    start: &ChainPosition,
    end: u64,
) -> Result<Vec<Segment>, AuditLogError> {
    let mut segments: Vec<Segment> = Vec::new();
    loop {
        let number = start.segment + segments.len() as u64;
        let Some(path) = files.get(&number) else { return Ok(segments) };
        let (header, bytes) = read_header(path)?;
        let header = match header {
            Ok(header) => header,
            // A crash may have torn the header of a new file. If the file was needed, the chain end
            // will differ.
            Err(_) if !segments.is_empty() || end == start.head.size => return Ok(segments),
            Err(source) => return Err(AuditLogError::Header { file: path.clone(), source }),
        };
        let begins = match segments.last() {
            Some(last) => header.first_index > last.first,
            None => header.first_index == start.head.size,
        };
        if header.number != number || header.domain != domain || !begins {
            return Err(AuditLogError::Misplaced { file: path.clone() });
        }
        if header.first_index >= end {
            return Ok(segments);
        }
        if let Some(last) = segments.last_mut() {
            last.end = header.first_index;
        }
        files.remove(&number);
        let before = segments.is_empty().then(|| start.head.clone());
        segments.push(Segment { bytes, before, ..Segment::new(number, header.first_index) });
    }
}

/// The header and the length of a file.
pub(super) fn read_header(path: &Path) -> Result<(Result<Header, HeaderError>, u64), FileError> {
    let (file, mut header) = (File::open(path).on(path)?, Vec::new());
    let bytes = file.metadata().on(path)?.len();
    file.take(HEADER_LEN as u64).read_to_end(&mut header).on(path)?;
    Ok((parse_header(&header), bytes))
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

/// Verifies one file's entries before index `until`, and extends `head` with the entries. `head`
/// must lie at the start of the file, or inside. Without a hash before the first entry, this
/// entry's own hash is trusted. The last anchor of the result is the end of the chain.
pub(super) fn scan(
    path: &Path,
    expected: Header,
    mut head: Option<&mut Head>,
    until: u64,
) -> Result<Segment, AuditLogError> {
    let entries = until.saturating_sub(expected.first_index);
    let frames_max = entries.saturating_mul((FRAME_OVERHEAD + MAX_PAYLOAD) as u64);
    let bytes_max = frames_max.saturating_add(HEADER_LEN as u64);
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(bytes_max).read_to_end(&mut bytes)).on(path)?;
    let file = || path.to_owned();
    let header =
        parse_header(&bytes).map_err(|source| AuditLogError::Header { file: file(), source })?;
    if header != expected {
        return Err(AuditLogError::Misplaced { file: file() });
    }
    let mut segment = match head.as_deref().filter(|head| head.size == header.first_index) {
        Some(before) => Segment::after(header.number, before),
        None => Segment::new(header.number, header.first_index),
    };
    let mut reader = Reader::resume(&bytes[HEADER_LEN..], HEADER_LEN as u64, header.first_index);
    let mut at = segment.anchors.last().copied();
    while segment.end < until {
        let offset = reader.offset();
        let frame =
            reader.next_frame().map_err(|source| AuditLogError::Frame { file: file(), source })?;
        let Some(frame) = frame else { break };
        let next = ChainEnd::after(&frame.chain_entry);
        if let Some(head) = head.as_deref_mut().filter(|head| head.size == segment.end) {
            at = Some(ChainEnd::of(head));
            head.append_hash(next.hash);
            segment.note_subtree(head);
        }
        if let Some(before) = at {
            check_chain_entry(&before.hash, segment.end, &frame.chain_entry)
                .map_err(|source| AuditLogError::Chain { file: file(), offset, source })?;
        }
        segment.add_entry(frame.end);
        at = Some(next);
        if segment.anchors.is_empty() || segment.end.is_multiple_of(ANCHOR_INTERVAL) {
            segment.add_anchor(next);
        }
    }
    if let Some(end) = at {
        segment.add_anchor(end);
    }
    Ok(segment)
}

fn truncate_file(path: &Path, bytes: u64) -> Result<(), FileError> {
    let file = no_follow().write(true).open(path).on(path)?;
    file.set_len(bytes).on(path)?;
    file.sync_all().on(path)
}
