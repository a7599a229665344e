//! Remembers the *outline* of each full segment across a restart: the offsets, the chain hashes and
//! the inner hashes of the Merkle tree that a scrub of the file would find.
//!
//! With its outline, a read verifies a block of 256 entries instead of the whole file. An outline
//! is only a cache, and does not replace the scrub. Its MAC covers the *boundaries* (the chain
//! before and after the segment), so the outline of another segment or history counts as missing.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use conclave_audit::Hash;
use conclave_crypto::Key;
use conclave_proto::raft as proto;
use prost::Message;

use super::files::AuditLog;
use super::layout::{ANCHOR_INTERVAL, ChainEnd, ChainPosition, MARK_INTERVAL, Segment};
use crate::disk::{FileError, MacTag, OnFile, TAG_BYTES, create_file, open_file, outline_mac};

/// The outline of a segment of 16 MiB takes less than 64 KiB.
const FILE_BYTES_MAX: u64 = 1 << 20;
const EXTENSION: &str = ".outline";

/// The boundaries of a full segment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SegmentBounds {
    start: ChainPosition,
    until: ChainPosition,
}

/// The outline of the segment between two boundaries.
pub(crate) struct Outline {
    bounds: SegmentBounds,
    content: proto::AuditOutline,
}

/// The directory `audit-outlines`. Each file has a MAC, and then an outline.
pub(crate) struct OutlineFiles(PathBuf);

impl OutlineFiles {
    pub(crate) fn in_dir(data_dir: &Path) -> Self {
        Self(data_dir.join("audit-outlines"))
    }

    /// `None` unless the file was written under `key`, for these boundaries.
    pub(crate) fn load(&self, bounds: SegmentBounds, key: &Key) -> Option<Outline> {
        let bytes = self.read(bounds.start.segment)?;
        let (tag, message) = bytes.split_first_chunk::<TAG_BYTES>()?;
        if *tag != bounds.mac(key, message) {
            return None;
        }
        Some(Outline { bounds, content: proto::AuditOutline::decode(message).ok()? })
    }

    /// Writes the file, unless it is up to date. A torn file fails its MAC, so nothing is synced.
    pub(crate) fn save(&self, outline: &Outline, key: &Key) -> Result<(), FileError> {
        let number = outline.bounds.start.segment;
        let message = outline.content.encode_to_vec();
        let bytes = [&outline.bounds.mac(key, &message)[..], &message].concat();
        if self.read(number).as_ref() == Some(&bytes) {
            return Ok(());
        }
        // Not recursive: the directory of a removed domain must not come back.
        match fs::create_dir(&self.0) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            created => created.on(&self.0)?,
        }
        let path = self.path(number);
        create_file(&path).and_then(|mut file| file.write_all(&bytes)).on(&path)
    }

    /// Removes the outlines of the segments before `first_kept`.
    pub(crate) fn remove_archived(&self, first_kept: u64) -> Result<(), FileError> {
        let entries = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries.on(&self.0)?,
        };
        for entry in entries {
            let entry = entry.on(&self.0)?;
            let name = entry.file_name();
            let digits = name.to_str().and_then(|name| name.strip_suffix(EXTENSION));
            let number = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
            if number.is_some_and(|number| number < first_kept) {
                fs::remove_file(entry.path()).on(&entry.path())?;
            }
        }
        Ok(())
    }

    pub(super) fn path(&self, number: u64) -> PathBuf {
        self.0.join(format!("{number:016x}{EXTENSION}"))
    }

    fn read(&self, number: u64) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        open_file(&self.path(number)).ok()?.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
        Some(bytes)
    }
}

impl AuditLog {
    /// The numbers of the segments for which [`Self::outline`] has a result, oldest first.
    pub(crate) fn segments_to_outline(&self) -> Vec<u64> {
        let is_ready = |at: &usize| self.segments[*at].is_verified() && self.needs_outline(*at);
        (0..self.segments.len()).filter(is_ready).map(|at| self.segments[at].number).collect()
    }

    /// The outline of a full segment that this process has written or verified.
    pub(crate) fn outline(&self, number: u64) -> Option<Outline> {
        let at = self.position_of(number)?;
        let segment = Some(&self.segments[at]).filter(|segment| segment.is_verified())?;
        let mut content = proto::AuditOutline {
            offsets: segment.marks.iter().map(|(_, offset)| *offset).collect(),
            ..Default::default()
        };
        for size in inner_anchors(segment) {
            let anchor = segment.anchors.binary_search_by_key(&size, |anchor| anchor.size).ok()?;
            let subtree = segment.subtrees.get(&size).map(|root| root.to_vec());
            content.hashes.push(segment.anchors[anchor].hash.to_vec().into());
            content.subtrees.push(subtree.unwrap_or_default().into());
        }
        Some(Outline { bounds: self.bounds(at)?, content })
    }

    /// The segments whose outlines would spare a read of `entries` a scrub.
    pub(crate) fn missing_outlines(&self, entries: Range<u64>) -> Vec<SegmentBounds> {
        let overlapping = self.overlapping(entries.start, entries.end);
        let unread = overlapping.filter(|at| self.segments[*at].anchors.is_empty());
        unread.filter_map(|at| self.bounds(at)).collect()
    }

    /// Trusts an outline from [`OutlineFiles::load`], unless its segment has changed meanwhile.
    pub(crate) fn adopt_outline(&mut self, Outline { bounds, content }: Outline) {
        let Some(at) = self.position_of(bounds.start.segment) else { return };
        if !self.segments[at].anchors.is_empty() || self.bounds(at).as_ref() != Some(&bounds) {
            return;
        }
        let segment = &mut self.segments[at];
        let marked = (segment.first..segment.end).step_by(MARK_INTERVAL as usize);
        segment.marks = marked.zip(content.offsets).collect();
        segment.anchors.push(ChainEnd::of(&bounds.start.head));
        let hashes = content.hashes.iter().zip(&content.subtrees);
        for (size, (hash, subtree)) in inner_anchors(segment).zip(hashes) {
            let anchor = Hash::try_from(&hash[..]).map(|hash| ChainEnd { size, hash });
            segment.anchors.extend(anchor.ok());
            segment.subtrees.extend(Hash::try_from(&subtree[..]).ok().map(|root| (size, root)));
        }
        segment.anchors.push(ChainEnd::of(&bounds.until.head));
        segment.is_outlined = true;
    }

    /// Whether the segment at this place is full, has more than one block, and has known boundaries.
    fn needs_outline(&self, at: usize) -> bool {
        let segment = &self.segments[at];
        let follows = |next: &Segment| next.first == segment.end && next.before.is_some();
        segment.before.is_some()
            && self.segments.get(at + 1).is_some_and(follows)
            && inner_anchors(segment).next().is_some()
    }

    fn bounds(&self, at: usize) -> Option<SegmentBounds> {
        if !self.needs_outline(at) {
            return None;
        }
        let start = self.segments[at].start()?;
        Some(SegmentBounds { start, until: self.segments[at + 1].start()? })
    }
}

impl SegmentBounds {
    fn mac(&self, key: &Key, message: &[u8]) -> MacTag {
        outline_mac(key, &ChainPosition::encode_all([&self.start, &self.until]), message)
    }
}

/// The sizes of the chain at the anchors between the segment's boundaries.
fn inner_anchors(segment: &Segment) -> impl Iterator<Item = u64> + use<> {
    let first = (segment.first + 1).next_multiple_of(ANCHOR_INTERVAL);
    (first..segment.end).step_by(ANCHOR_INTERVAL as usize)
}
