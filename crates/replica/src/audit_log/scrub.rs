//! Verifies the files that the start skipped: every frame, and the chain from its start to the
//! first entry that the start has read.
//!
//! The audit log is a hash chain, and a start reads only its newest file. The scrub runs once in
//! the background: `AuditLog::scrub` plans under the lock, `Scrub::run` reads without the lock, and
//! `finish_scrub` stores the result. The result has *marks* (file offsets of some entries) to find
//! entries, and *anchors* (chain hashes at intervals) to verify later reads.

use std::path::PathBuf;

use conclave_audit::DomainId;
use conclave_audit::segment::Header;

use super::error::AuditLogError;
use super::files::AuditLog;
use super::layout::{ChainEnd, Marks, Segment, segment_path};
use super::scan::scan;

/// The plan of a scrub.
pub(crate) struct Scrub {
    dir: PathBuf,
    domain: DomainId,
    /// The chain before the oldest file.
    start: ChainEnd,
    /// For each unread file, oldest first: its number, its first index, and the index after its
    /// last entry.
    files: Vec<(u64, u64, u64)>,
    /// The number and the first index of the file after `files`.
    next: Option<(u64, u64)>,
    /// The oldest anchor in memory, which the files must lead to.
    trusted: ChainEnd,
}

/// The result of a scrub.
#[derive(Default)]
pub(crate) struct ScrubResult {
    /// For each file, oldest first.
    marks: Vec<Marks>,
    anchors: Vec<ChainEnd>,
}

impl AuditLog {
    /// Plans the verification of all files that were not read yet.
    pub(crate) fn scrub(&self) -> Scrub {
        let is_unread = |segment: &&Segment| segment.marks.is_empty();
        let unread = self.segments.iter().take_while(is_unread);
        let files: Vec<_> = unread.map(|s| (s.number, s.first, s.end)).collect();
        let (start, trusted) = (ChainEnd::of(&self.start.head), self.anchors[0]);
        let next = self.segments.get(files.len()).filter(|_| trusted != start);
        let next = next.map(|segment| (segment.number, segment.first));
        Scrub { dir: self.dir.clone(), domain: self.domain, start, files, next, trusted }
    }

    /// Stores the offsets and the anchors of the verified files.
    pub(crate) fn finish_scrub(&mut self, checked: ScrubResult) {
        for (segment, marks) in self.segments.iter_mut().zip(checked.marks) {
            segment.marks = marks;
        }
        self.anchors.splice(..0, checked.anchors);
    }
}

impl Scrub {
    /// The number of files to verify.
    pub(crate) fn files(&self) -> usize {
        self.files.len()
    }

    /// Verifies all files. The result is empty if `should_continue` returns false between two
    /// files.
    pub(crate) fn run(
        self,
        should_continue: impl Fn() -> bool,
    ) -> Result<ScrubResult, AuditLogError> {
        let mut anchors = vec![self.start];
        let mut marks = Vec::new();
        let header = |number, first_index| Header { number, first_index, domain: self.domain };
        for (number, first, named) in self.files {
            if !should_continue() {
                return Ok(ScrubResult::default());
            }
            let path = segment_path(&self.dir, number);
            let segment = scan(&path, header(number, first), &mut anchors, u64::MAX)?;
            if segment.end != named {
                return Err(AuditLogError::Differs { dir: path, found: segment.end, named });
            }
            marks.push(segment.marks);
        }
        // The start took the hash of the next file's first entry on trust, as the oldest anchor.
        // Follow the chain through that entry, and compare the hashes.
        if let Some((number, first)) = self.next {
            scan(&segment_path(&self.dir, number), header(number, first), &mut anchors, first + 1)?;
        }
        if anchors.pop() != Some(self.trusted) {
            return Err(AuditLogError::Changed { first: self.start.size, end: self.trusted.size });
        }
        Ok(ScrubResult { marks, anchors })
    }
}
