//! Opens and closes the *gaps* of the audit log: the ranges of entries that this node has yet to
//! fetch.
//!
//! A gap closes from its end, where the chain is trusted. So each fetched segment is verified
//! before the segment gets its name, and the node never has to take a segment back.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use conclave_audit::DomainId;
use conclave_audit::segment::{Header, encode_header};
use conclave_store::AuditStart;

use super::error::AuditLogError;
use super::files::AuditLog;
use super::gap::Gap;
use super::layout::{ChainPosition, Segment, segment_path};
use super::scan::{list_files, read_header, scan};
use crate::disk::{FileError, OnFile, create_file, sync_dir};

const FETCHING: &str = "fetching.tmp";

/// The last segment of a gap: verified, durable, and under a temporary name.
pub(crate) struct FetchedSegment {
    dir: PathBuf,
    segment: Segment,
    start: ChainPosition,
    until: ChainPosition,
}

impl FetchedSegment {
    /// Writes the segment with these `frames`, and verifies the file. `start` is a peer's claim,
    /// and is true if the entries lead from there to the end of the gap.
    pub(crate) fn store(
        dir: &Path,
        domain: DomainId,
        gap: &Gap,
        start: ChainPosition,
        frames: &[u8],
    ) -> Result<Self, AuditLogError> {
        let (path, number) = (dir.join(FETCHING), gap.until.segment - 1);
        let header = Header { number, first_index: start.head.size, domain };
        let mut file = create_file(&path).on(&path)?;
        file.write_all(&encode_header(&header)).and_then(|()| file.write_all(frames)).on(&path)?;
        let mut head = start.head.clone();
        let segment = match scan(&path, header, Some(&mut head), u64::MAX) {
            Err(error) if !error.is_damage() => return Err(error),
            scanned => scanned.ok(),
        };
        let is_in_place = start.segment == number
            && start.head.size < head.size
            && (number > gap.after.segment || start.head.size <= gap.after.head.size);
        let Some(segment) = segment.filter(|_| is_in_place && head == gap.until.head) else {
            return Err(AuditLogError::Fetched { number });
        };
        file.sync_all().on(&path)?;
        Ok(Self { dir: dir.to_owned(), segment, start, until: gap.until.clone() })
    }

    /// Whether the segment still ends one of the `gaps`. An archiving may have taken the segment.
    pub(crate) fn ends_one_of(&self, gaps: &[Gap]) -> bool {
        gaps.iter().any(|gap| gap.until == self.until)
    }

    /// Durably gives the file its name. The node may have the beginning of the segment there.
    pub(crate) fn rename(&self) -> Result<(), FileError> {
        let path = segment_path(&self.dir, self.segment.number);
        fs::rename(self.dir.join(FETCHING), &path).on(&path)?;
        sync_dir(&self.dir).on(&self.dir)
    }
}

impl AuditLog {
    /// The gaps, oldest first.
    pub(crate) fn gaps(&self) -> &[Gap] {
        &self.gaps
    }

    /// Continues the log at the segment that begins at `until`, for the install of a snapshot. The
    /// gap counts only once the snapshot is durable.
    pub(crate) fn leave_gap(&mut self, until: ChainPosition) -> Result<(), AuditLogError> {
        self.sync()?;
        self.anchor_end();
        let segment = self.segments.last().map_or(self.start.segment, |last| last.number);
        let after = ChainPosition { segment, head: self.appended.clone() };
        self.continue_at(&until);
        self.gaps.push(Gap { after, until });
        self.relayout();
        Ok(())
    }

    /// Shortens a gap by a segment that has got its name.
    pub(crate) fn fill(&mut self, FetchedSegment { segment, start, until, .. }: FetchedSegment) {
        let Some(gap) = self.gaps.iter_mut().find(|gap| gap.until == until) else { return };
        gap.until = start;
        self.gaps.retain(|gap| !gap.entries().is_empty());
        let older = self.segments.partition_point(|other| other.number < segment.number);
        let newer = self.segments.partition_point(|other| other.number <= segment.number);
        self.segments.splice(older..newer, [segment]);
        self.relayout();
    }
}

/// The gaps of a snapshot that are still open: not archived, and not closed by files in `dir`. An
/// operator may have copied the files from another disk or from a backup.
pub(crate) fn open_gaps(
    dir: &Path,
    domain: DomainId,
    start: &AuditStart,
    mut gaps: Vec<Gap>,
) -> Vec<Gap> {
    gaps = gaps.into_iter().filter_map(|gap| gap.kept_from(start)).collect();
    gaps.retain(|gap| {
        let reason = explain_gap(dir, domain, gap);
        reason.inspect(|reason| tracing::warn!(reason, "the audit history is partial")).is_some()
    });
    gaps
}

/// Why the files in `dir` do not close `gap`. `None` if durable files lead to the end of the gap.
/// Reads nothing while a file is absent.
pub(crate) fn explain_gap(dir: &Path, domain: DomainId, gap: &Gap) -> Option<String> {
    let files = list_files(dir).unwrap_or_default();
    let absent: Vec<_> = gap.segments().filter(|number| !files.contains_key(number)).collect();
    let name = |number: &u64| segment_path(Path::new(""), *number).display().to_string();
    let lacks = format!("{} lacks", dir.display());
    match absent.as_slice() {
        [] => {}
        [only] => return Some(format!("{lacks} the file {}", name(only))),
        [first, .., last] => {
            let (count, first, last) = (absent.len(), name(first), name(last));
            return Some(format!("{lacks} {count} files, from {first} to {last}"));
        }
    }
    let verify = || {
        let mut head = gap.after.head.clone();
        for (&number, path) in files.range(gap.segments()) {
            let mut header = Header { number, first_index: head.size, domain };
            if number == gap.after.segment {
                header.first_index = read_header(path)?.0.map_or(0, |found| found.first_index);
            }
            scan(path, header, Some(&mut head), u64::MAX)?;
            File::open(path).and_then(|file| file.sync_all()).on(path)?;
        }
        sync_dir(dir).on(dir)?;
        Ok::<_, AuditLogError>(head)
    };
    match verify() {
        Ok(head) if head == gap.until.head => None,
        Ok(head) => Some(format!(
            "the files up to {} have {} entries, and do not lead to the entry {}",
            segment_path(dir, gap.until.segment - 1).display(),
            head.size,
            gap.until.head.size
        )),
        Err(error) => Some(error.to_string()),
    }
}
