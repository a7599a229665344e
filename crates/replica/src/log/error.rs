//! The errors of opening and reading the Raft log.
//!
//! The log consists of files (*segments*). Each durable write adds one numbered *batch* of
//! *records* (entries, votes and other changes), stored in *sectors* of 512 bytes with a checksum
//! each.

use std::io;
use std::path::PathBuf;

use crate::codec::CodecError;
use crate::disk::REMEDY;
use crate::types::LogId;

/// Why a log cannot be opened. The files are unchanged.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum OpenError {
    #[error(
        "{path:?} is in use: another process runs on this data directory; stop that process first"
    )]
    InUse { path: PathBuf },
    #[error("cannot open the Raft log {path:?}: {source}; check the disk and the permissions")]
    Io { path: PathBuf, source: io::Error },
    #[error(
        "{path:?} is a Raft log of an unreleased build and cannot be read; move the data directory \
         aside and let the node join under a new Raft id"
    )]
    LegacyFormat { path: PathBuf },
    #[error(
        "the Raft log {path:?} is damaged: {damage}. Do not delete files to repair the log. {REMEDY}"
    )]
    Damaged { path: PathBuf, damage: Damage },
    #[error(
        "the Raft log {path:?} has format 1, of version 0.1; convert its data directory with \
         `conclave migrate`, as docs/guides/migrate-from-format-1.md describes"
    )]
    NeedsMigration { path: PathBuf },
    #[error(
        "the Raft log {path:?} has format {found}, this version reads {known}; run the version that wrote the log"
    )]
    Format { path: PathBuf, found: u32, known: u32 },
    /// The checksums of the record and of its sectors are valid.
    #[error(
        "the Raft log {path:?} was written by a newer version: batch {batch} holds a record of \
         unknown kind {kind}; keep the files, and run the version that wrote the log"
    )]
    UnknownKind { path: PathBuf, batch: u64, kind: u8 },
}

/// The kind and the place of damage in the log.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum Damage {
    #[error("the directory contains no segment")]
    NoSegment,
    #[error("segment {segment:08x} is missing")]
    MissingSegment { segment: u32 },
    #[error("segment {segment:08x} has {found} bytes, its header says {expected}")]
    Size { segment: u32, found: u64, expected: u64 },
    #[error("the header of segment {segment:08x} is damaged")]
    Header { segment: u32 },
    /// A valid segment has the wrong number, or belongs to another log.
    #[error("segment {segment:08x} has the header of another file: {found}")]
    Foreign { segment: u32, found: String },
    #[error("sector {sector} of segment {segment:08x} fails its checksum")]
    Sector { segment: u32, sector: u32 },
    /// A valid sector is in an impossible place.
    #[error("sector {sector} of segment {segment:08x} is out of sequence after batch {after}")]
    OutOfSequence { segment: u32, sector: u32, after: u64 },
    #[error("segment {segment:08x} does not continue the previous segment")]
    Discontinuity { segment: u32 },
    /// Valid sectors contain an invalid record.
    #[error("batch {batch} in segment {segment:08x} contains an invalid record")]
    Record { segment: u32, batch: u64 },
    #[error("an entry in batch {batch} of segment {segment:08x} cannot be read: {source}")]
    EntryRecord { segment: u32, batch: u64, source: CodecError },
    #[error("entry {index} fails its checksum")]
    Checksum { index: u64 },
    #[error("entry {index} cannot be read: {source}")]
    Entry { index: u64, source: CodecError },
    /// An entry has valid checksums, but does not match its tag in memory.
    #[error("entry {index} changed while the node ran; find out who can write to this disk")]
    Changed { index: u64 },
    #[error("entry {found} follows {last:?}")]
    Order { found: LogId, last: Option<LogId> },
    #[error("entry {index} is missing")]
    Missing { index: u64 },
}
