//! Reads chain entries by index, concurrently with appends.
//!
//! A *chain entry* is one element of the hash-chained audit log, and a *segment* is one file of the
//! log. Each segment has *marks* in memory: the file offsets of some of its entries. This module
//! checks only checksums; `verify` also checks the hashes.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use conclave_audit::segment::{HEADER_LEN, Reader};
use conclave_proto::audit::ChainEntry;

use super::error::AuditLogError;
use super::files::AuditLog;
use super::layout::segment_path;
use crate::disk::OnFile;

/// The limit for one read: typically about 2 MiB, and 64 MiB in the worst case.
pub const CHAIN_ENTRIES_PER_READ_MAX: u64 = 1024;

/// A read that is planned under the audit log's lock and runs without the lock.
pub(crate) struct ReadPlan {
    parts: Vec<FileRange>,
    first: u64,
    end: u64,
}

/// A byte range of one file, beginning with the frame of chain entry `index`.
struct FileRange {
    path: PathBuf,
    index: u64,
    offset: u64,
    bytes: u64,
}

impl AuditLog {
    /// Plans to read the entries `first..end`, at most [`CHAIN_ENTRIES_PER_READ_MAX`]. Entries that
    /// wait for disk space count as absent. A plan stays valid, because written bytes never change.
    pub(crate) fn plan(&self, first: u64, end: u64) -> Result<ReadPlan, AuditLogError> {
        self.check_written(first, end)?;
        Ok(self.locate(first, end.min(first.saturating_add(CHAIN_ENTRIES_PER_READ_MAX))))
    }

    pub(super) fn check_written(&self, first: u64, end: u64) -> Result<(), AuditLogError> {
        let (start, have) = (self.start.head.size, self.written.size);
        if first < start {
            return Err(AuditLogError::Archived { first, start });
        }
        if first > end || end > have {
            return Err(AuditLogError::Absent { first, end, have });
        }
        let mut gaps = self.gaps.iter().map(|gap| gap.entries());
        match gaps.find(|gap| gap.start < end && first < gap.end) {
            Some(gap) => Err(AuditLogError::NotFetched { first: gap.start, end: gap.end }),
            None => Ok(()),
        }
    }

    /// Finds the byte ranges of the entries `first..end`: in each segment, from the last mark at or
    /// before `first` to the first mark at or after `end`.
    pub(super) fn locate(&self, first: u64, end: u64) -> ReadPlan {
        let mut parts = Vec::new();
        for segment in &self.segments[self.overlapping(first, end)] {
            let from = segment.marks.partition_point(|(index, _)| *index <= first);
            let whole = (segment.first, HEADER_LEN as u64);
            let mark = from.checked_sub(1).and_then(|mark| segment.marks.get(mark));
            let (index, offset) = mark.copied().unwrap_or(whole);
            let until = segment.marks.iter().find(|(index, _)| *index >= end);
            // The marks of an outline may lie beyond the end of a file that was cut off.
            let bytes = until.map_or(segment.bytes, |(_, offset)| *offset).saturating_sub(offset);
            let path = segment_path(&self.dir, segment.number);
            parts.push(FileRange { path, index, offset, bytes });
        }
        ReadPlan { parts, first, end }
    }
}

impl ReadPlan {
    /// Reads the entries, and verifies the checksum of each frame.
    pub(crate) fn run(self) -> Result<Vec<ChainEntry>, AuditLogError> {
        let mut entries = Vec::new();
        for part in &self.parts {
            let bytes = part.read()?;
            let mut reader = Reader::resume(&bytes, part.offset, part.index);
            // Stop exactly at `end`: on a full disk, the next frame may be incomplete.
            while let Some(frame) =
                reader.next_frame().map_err(|source| part.frame_error(source))?
            {
                let next = frame.chain_entry.index + 1;
                if next > self.first {
                    entries.push(frame.chain_entry);
                }
                if next >= self.end {
                    break;
                }
            }
        }
        if entries.len() as u64 != self.end - self.first {
            return Err(AuditLogError::Changed { first: self.first, end: self.end });
        }
        Ok(entries)
    }
}

impl FileRange {
    fn read(&self) -> Result<Vec<u8>, AuditLogError> {
        let path: &Path = &self.path;
        let mut file = File::open(path).on(path)?;
        file.seek(SeekFrom::Start(self.offset)).on(path)?;
        let mut bytes = Vec::new();
        file.take(self.bytes).read_to_end(&mut bytes).on(path)?;
        Ok(bytes)
    }

    fn frame_error(&self, source: conclave_audit::segment::FrameError) -> AuditLogError {
        AuditLogError::Frame { file: self.path.clone(), source }
    }
}
