//! A temporary file for the chain entries that are fetched for an incoming snapshot.
//!
//! The audit log is a hash chain of *chain entries*, and a snapshot contains only the end of the
//! chain. The receiver collects the missing entries here, and the install copies them to the audit
//! log. So a failed transfer leaves the audit log untouched. The disk has these entries twice for a
//! moment, so a node that lacks many of them stages only those on both sides of a *gap*.
//!
//! Each entry is verified against the chain on arrival. The file has the frames of an audit log
//! file, without the header. The end of the transfer or the next start removes the file.

use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Write};
use std::path::PathBuf;

use conclave_audit::segment::{FRAME_OVERHEAD, MAX_PAYLOAD, Reader, encode_frame};
use conclave_audit::{Head, check_chain_entry};
use conclave_proto::audit::ChainEntry;

use super::error::SnapshotError;
use crate::audit_log::ChainPosition;
use crate::disk::{OnFile, create_file};

pub(super) const STAGED_ENTRIES: &str = "entries.tmp";
pub(super) const ENTRIES_BEFORE_GAP: &str = "before-gap.tmp";

/// Collects the chain entries between the end of the local audit log and the snapshot's chain end.
pub(crate) struct EntryStager {
    path: PathBuf,
    file: BufWriter<File>,
    first: u64,
    at: Head,
    target: Head,
}

/// The complete staging file.
pub(crate) struct StagedEntries {
    path: PathBuf,
    first: u64,
    end: u64,
    /// The start of the snapshot's newest segment, if the entries begin there and leave a gap.
    pub(super) after_gap: Option<ChainPosition>,
}

impl EntryStager {
    pub(super) fn create(path: PathBuf, from: Head, target: Head) -> Result<Self, SnapshotError> {
        let file = BufWriter::new(create_file(&path).on(&path)?);
        Ok(Self { path, file, first: from.size, at: from, target })
    }

    /// The half-open range of the missing entries.
    pub(crate) fn missing(&self) -> (u64, u64) {
        (self.at.size, self.target.size)
    }

    /// Adds the next entry. An entry that breaks the chain is refused without side effects, so the
    /// caller can try another member.
    pub(crate) fn push(&mut self, entry: &ChainEntry) -> Result<(), SnapshotError> {
        let hash = check_chain_entry(&self.at.hash, self.at.size, entry)
            .map_err(|_| SnapshotError::ChainMismatch)?;
        let size = self.at.size + 1;
        if size > self.target.size || (size == self.target.size && hash != self.target.hash) {
            return Err(SnapshotError::ChainMismatch);
        }
        self.file.write_all(&encode_frame(entry)).on(&self.path)?;
        self.at.append_hash(hash);
        Ok(())
    }

    /// Fails unless the entries reach the snapshot's chain end.
    pub(crate) fn finish(self) -> Result<StagedEntries, SnapshotError> {
        if self.at != self.target {
            return Err(SnapshotError::ChainMismatch);
        }
        self.finish_before_gap()
    }

    /// Ends with the entries so far.
    pub(crate) fn finish_before_gap(mut self) -> Result<StagedEntries, SnapshotError> {
        self.file.flush().on(&self.path)?;
        Ok(StagedEntries { path: self.path, first: self.first, end: self.at.size, after_gap: None })
    }
}

impl StagedEntries {
    /// Lets the install skip the entries before `start`, where the staged entries must begin.
    pub(crate) fn after_gap(self, start: ChainPosition) -> Self {
        Self { after_gap: Some(start), ..self }
    }

    /// Passes the entries to `take` in order, beginning with index `from`.
    pub(super) fn for_each(
        &self,
        from: u64,
        mut take: impl FnMut(ChainEntry) -> Result<(), SnapshotError>,
    ) -> Result<(), SnapshotError> {
        if from < self.first {
            return Err(SnapshotError::ChainMismatch);
        }
        let mut file = BufReader::new(File::open(&self.path).on(&self.path)?);
        let mut offset = 0;
        for index in self.first..self.end {
            let mut frame = vec![0; FRAME_OVERHEAD];
            file.read_exact(&mut frame).on(&self.path)?;
            let length = frame[..4].iter().fold(0, |n, byte| n << 8 | usize::from(*byte));
            frame.resize(FRAME_OVERHEAD + length.min(MAX_PAYLOAD), 0);
            file.read_exact(&mut frame[FRAME_OVERHEAD..]).on(&self.path)?;
            let read = Reader::resume(&frame, offset, index).next_frame();
            let read = read.ok().flatten().ok_or(SnapshotError::ChainMismatch)?;
            offset = read.end;
            if index >= from {
                take(read.chain_entry)?;
            }
        }
        Ok(())
    }
}
