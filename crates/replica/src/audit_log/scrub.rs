//! Verifies the files that the start has skipped: every frame, and the chain between two trusted
//! hashes.
//!
//! A *scrub* covers the files from a known *boundary* (the chain before a segment) to the next
//! trusted hash. That is a single file if the node knows all boundaries. `AuditLog::next_scrub`
//! plans under the lock, `Scrub::step` reads without the lock, and `finish_scrub` stores the
//! result: the boundaries, the *marks* (file offsets of some entries) to find entries, and the
//! *anchors* (chain hashes at intervals) to verify later reads.

use std::path::PathBuf;

use conclave_audit::segment::Header;
use conclave_audit::{DomainId, Head};

use super::error::AuditLogError;
use super::files::AuditLog;
use super::layout::{ChainEnd, Segment, segment_path};
use super::scan::scan;

/// The verification of consecutive files.
pub(crate) struct Scrub {
    dir: PathBuf,
    domain: DomainId,
    layout_revision: u64,
    /// Oldest first; never empty.
    files: Vec<PlannedFile>,
    /// The chain after the scanned files.
    head: Head,
    /// The hash that the files must lead to.
    trusted: ChainEnd,
    scanned: Vec<Segment>,
}

#[derive(Clone, Copy)]
struct PlannedFile {
    number: u64,
    first: u64,
    end: u64,
    /// Whether the file must end with the entry before `end`.
    is_full: bool,
    bytes: u64,
}

/// The verified segments of a scrub.
pub(crate) struct ScrubResult(Vec<Segment>);

impl AuditLog {
    /// Plans the most urgent scrub. Files without a boundary come first, because no read can verify
    /// such a file by itself. `None` if all files are verified.
    pub(crate) fn next_scrub(&self) -> Option<Scrub> {
        let unbounded = self.segments.iter().position(|segment| segment.before.is_none());
        let unverified = || self.segments.iter().position(|segment| !segment.is_verified());
        self.scrub_around(unbounded.or_else(unverified)?)
    }

    /// Plans the scrub of the oldest segment that a read of the entries `first..end` cannot verify.
    pub(crate) fn scrub_for(&self, first: u64, end: u64) -> Option<Scrub> {
        let mut overlapping = self.overlapping(first, end);
        self.scrub_around(overlapping.find(|at| !self.segments[*at].is_anchored())?)
    }

    fn scrub_around(&self, at: usize) -> Option<Scrub> {
        let begin = self.segments[..=at].iter().rposition(|segment| segment.before.is_some())?;
        let (mut files, mut trusted) = (Vec::new(), None);
        for (at, segment) in self.segments.iter().enumerate().skip(begin) {
            let Segment { number, first, end, bytes, .. } = *segment;
            let gap = self.gaps.iter().find(|gap| gap.after.head.size == end);
            let next = self.segments.get(at + 1).and_then(|next| next.before.as_ref());
            // The start has read the newest file, and has taken its first hash on trust.
            let inside = segment.verified_from();
            let inside = inside.or(gap.map(|gap| ChainEnd::of(&gap.after.head)));
            let end = inside.map_or(end, |inside| inside.size);
            let bytes = if segment.verified_from().is_none() { bytes } else { 0 };
            files.push(PlannedFile { number, first, end, is_full: inside.is_none(), bytes });
            trusted = inside.or(next.map(ChainEnd::of));
            if trusted.is_some() {
                break;
            }
        }
        Some(Scrub {
            dir: self.dir.clone(),
            domain: self.domain,
            layout_revision: self.layout_revision,
            files,
            head: self.segments[begin].before.clone()?,
            trusted: trusted?,
            scanned: Vec::new(),
        })
    }

    /// Whether the plan still describes the files. Otherwise an error of the scrub means nothing:
    /// an archiving may have removed a file.
    pub(crate) fn is_current(&self, scrub: &Scrub) -> bool {
        scrub.layout_revision == self.layout_revision
    }

    /// Stores the boundaries, the offsets and the anchors of the verified files.
    pub(crate) fn finish_scrub(&mut self, ScrubResult(scanned): ScrubResult) {
        for scanned in scanned {
            let Some(at) = self.position_of(scanned.number) else { continue };
            let segment = &mut self.segments[at];
            if segment.is_verified() {
                continue;
            }
            self.boundaries_revision += u64::from(segment.before.is_none());
            segment.before = scanned.before;
            if segment.verified_from().is_none() {
                (segment.marks, segment.anchors) = (scanned.marks, scanned.anchors);
                segment.subtrees = scanned.subtrees;
                segment.is_outlined = false;
            } else {
                segment.anchors.splice(..0, scanned.anchors.first().copied());
            }
        }
        self.publish_status();
    }

    /// Verifies all files at once.
    pub(crate) fn verify_all(&mut self) -> Result<(), AuditLogError> {
        while let Some(mut scrub) = self.next_scrub() {
            self.finish_scrub(scrub.run()?);
        }
        Ok(())
    }

    /// The full files, each with the length that the file must have.
    pub(crate) fn full_files(&self) -> Vec<(u64, PathBuf, u64)> {
        let is_full = |segment: &&Segment| segment.end < self.written.size;
        let file = |it: &Segment| (it.number, segment_path(&self.dir, it.number), it.bytes);
        self.segments.iter().filter(is_full).map(file).collect()
    }
}

impl Scrub {
    /// The number of files to verify.
    pub(crate) fn files(&self) -> usize {
        self.files.len()
    }

    /// About how many bytes the next step reads.
    pub(crate) fn next_bytes(&self) -> u64 {
        self.files.get(self.scanned.len()).map_or(0, |file| file.bytes)
    }

    /// Verifies the next file. Returns the result after the last file. A step may be repeated after
    /// an I/O error.
    pub(crate) fn step(&mut self) -> Result<Option<ScrubResult>, AuditLogError> {
        let PlannedFile { number, first, end, is_full, .. } = self.files[self.scanned.len()];
        let path = segment_path(&self.dir, number);
        let header = Header { number, first_index: first, domain: self.domain };
        let mut head = self.head.clone();
        let segment = scan(&path, header, Some(&mut head), if is_full { u64::MAX } else { end })?;
        if segment.end != end {
            return Err(AuditLogError::Differs { dir: path, found: segment.end, named: end });
        }
        self.head = head;
        self.scanned.push(segment);
        if self.scanned.len() < self.files.len() {
            return Ok(None);
        }
        if ChainEnd::of(&self.head) != self.trusted {
            return Err(AuditLogError::Changed { first: self.files[0].first, end });
        }
        Ok(Some(ScrubResult(std::mem::take(&mut self.scanned))))
    }

    /// Verifies all files.
    pub(crate) fn run(&mut self) -> Result<ScrubResult, AuditLogError> {
        loop {
            if let Some(result) = self.step()? {
                return Ok(result);
            }
        }
    }
}
