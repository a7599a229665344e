//! Checking the files that a start took on trust: every frame, and the chain from the very first
//! step to the one at which the start took over.

use std::path::PathBuf;

use conclave_audit::segment::Header;
use conclave_audit::{DomainId, Head};

use super::{ChainEnd, Marks, Segments, SegmentsError, path_of, scan};

/// What is to be checked.
pub(crate) struct Scrub {
    dir: PathBuf,
    domain: DomainId,
    /// (number, first, end), oldest first.
    files: Vec<(u64, u64, u64)>,
    /// The file whose first step must follow.
    next: Option<(u64, u64)>,
    /// The oldest anchor in memory, which the files must lead to.
    trusted: ChainEnd,
}

/// The result of a scrub.
#[derive(Default)]
pub(crate) struct Checked {
    /// For each file, oldest first.
    marks: Vec<Marks>,
    anchors: Vec<ChainEnd>,
}

impl Segments {
    /// What is to be checked after a start.
    pub(crate) fn scrub(&self) -> Scrub {
        let is_unread = |segment: &&super::Segment| segment.marks.is_empty();
        let unread = self.segments.iter().take_while(is_unread);
        let files: Vec<_> = unread.map(|s| (s.number, s.first, s.end)).collect();
        let next = self.segments.get(files.len()).filter(|_| !files.is_empty());
        let next = next.map(|segment| (segment.number, segment.first));
        Scrub { dir: self.dir.clone(), domain: self.domain, files, next, trusted: self.anchors[0] }
    }

    /// Takes over the positions and the anchors of the checked files.
    pub(crate) fn checked(&mut self, checked: Checked) {
        for (segment, marks) in self.segments.iter_mut().zip(checked.marks) {
            segment.marks = marks;
        }
        self.anchors.splice(..0, checked.anchors);
    }
}

impl Scrub {
    /// Files to read.
    pub(crate) fn files(&self) -> usize {
        self.files.len()
    }

    /// Reads all files. The result is empty if `goes_on` returns false between two files.
    pub(crate) fn run(self, goes_on: impl Fn() -> bool) -> Result<Checked, SegmentsError> {
        let mut anchors = vec![ChainEnd { size: 0, hash: Head::genesis(&self.domain).hash }];
        let mut marks = Vec::new();
        let header = |number, first_index| Header { number, first_index, domain: self.domain };
        for (number, first, named) in self.files {
            if !goes_on() {
                return Ok(Checked::default());
            }
            let path = path_of(&self.dir, number);
            let segment = scan::scan(&path, header(number, first), &mut anchors, u64::MAX)?;
            if segment.end != named {
                return Err(SegmentsError::Differs { dir: path, found: segment.end, named });
            }
            marks.push(segment.marks);
        }
        if let Some((number, first)) = self.next {
            scan::scan(
                &path_of(&self.dir, number),
                header(number, first),
                &mut anchors,
                first + 1,
            )?;
        }
        if anchors.pop() != Some(self.trusted) {
            return Err(SegmentsError::Changed { first: 0, end: self.trusted.size });
        }
        Ok(Checked { marks, anchors })
    }
}
