//! The header and the creation of a segment file.
//!
//! A segment is created in advance: filled with zeros, synced, and then renamed. Later writes
//! change neither the size nor the allocated blocks. So a commit needs no journal commit of the
//! file system, and cannot fail on a full disk.

use std::io;

use super::folder::{Folder, SegmentFile};
use super::sector::{PAGE_SECTORS, SECTOR, Salt};
use std::sync::Arc;

pub(super) const SEGMENT_BYTES: u32 = 16 << 20;
/// The smallest size for tests: enough for the header, the first batch, and another batch.
pub(super) const SEGMENT_BYTES_MIN: u32 = 16 << 10;
/// The size of one write of zeros while the writer waits for the segment.
pub(super) const FILL_BYTES_MAX: usize = 1 << 20;

const MAGIC: [u8; 8] = *b"ccl-raft";
/// The format this version writes and reads.
pub(super) const FORMAT: u32 = 2;
/// The first sector for batches. The header has a whole page.
pub(super) const FIRST_SECTOR: u32 = PAGE_SECTORS;

/// The name of a segment during its creation.
pub(super) const UNFINISHED: &str = "next.tmp";
const SUFFIX: &str = ".seg";

/// The replica that a log belongs to. Files of another owner are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The domain's id.
    pub domain: [u8; 16],
    /// The node's Raft id in the domain.
    pub raft_id: u64,
}

/// Numbers the segments of a log, from 1, without gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SegmentNumber(pub(super) u32);

impl SegmentNumber {
    pub(super) const FIRST: Self = Self(1);

    pub(super) fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    pub(super) fn file_name(self) -> String {
        format!("{:08x}{SUFFIX}", self.0)
    }

    pub(super) fn from_file_name(name: &str) -> Option<Self> {
        let stem = name.strip_suffix(SUFFIX)?;
        let number = Self(u32::from_str_radix(stem, 16).ok()?);
        (number.file_name() == name).then_some(number)
    }
}

/// The first sector of every segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) owner: Owner,
    pub(super) number: SegmentNumber,
    pub(super) bytes: u32,
}

/// Why a header cannot be decoded.
pub(super) enum HeaderFault {
    Damaged,
    /// The header is intact, but has another format version.
    Format(u32),
}

impl Header {
    pub(super) fn salt(&self) -> Salt {
        Salt::of(&self.owner, self.number)
    }

    pub(super) fn encode(&self) -> [u8; SECTOR] {
        let mut sector = [0; SECTOR];
        sector[..8].copy_from_slice(&MAGIC);
        sector[8..12].copy_from_slice(&FORMAT.to_be_bytes());
        sector[12..28].copy_from_slice(&self.owner.domain);
        sector[28..36].copy_from_slice(&self.owner.raft_id.to_be_bytes());
        sector[36..40].copy_from_slice(&self.number.0.to_be_bytes());
        sector[40..44].copy_from_slice(&self.bytes.to_be_bytes());
        let sum = crc32c::crc32c(&sector[..SECTOR - 4]);
        sector[SECTOR - 4..].copy_from_slice(&sum.to_be_bytes());
        sector
    }

    /// Future formats must keep only the magic, the format version and the checksum in place.
    pub(super) fn decode(sector: &[u8]) -> Result<Self, HeaderFault> {
        let fields = Fields::of(sector).ok_or(HeaderFault::Damaged)?;
        if fields.format != FORMAT {
            return Err(HeaderFault::Format(fields.format));
        }
        if fields.header.encode() != sector {
            return Err(HeaderFault::Damaged);
        }
        Ok(fields.header)
    }
}

struct Fields {
    format: u32,
    header: Header,
}

impl Fields {
    fn of(sector: &[u8]) -> Option<Self> {
        let (body, sum) = sector.split_last_chunk::<4>()?;
        let sound = sector.len() == SECTOR && crc32c::crc32c(body).to_be_bytes() == *sum;
        let body = body.strip_prefix(&MAGIC).filter(|_| sound)?;
        let (format, body) = body.split_first_chunk()?;
        let (domain, body) = body.split_first_chunk()?;
        let (raft_id, body) = body.split_first_chunk()?;
        let (number, body) = body.split_first_chunk()?;
        let (bytes, _) = body.split_first_chunk()?;
        let owner = Owner { domain: *domain, raft_id: u64::from_be_bytes(*raft_id) };
        let number = SegmentNumber(u32::from_be_bytes(*number));
        let header = Header { owner, number, bytes: u32::from_be_bytes(*bytes) };
        Some(Self { format: u32::from_be_bytes(*format), header })
    }
}

/// Durably creates a segment with a header, `first_batch`, and zeros up to the end. After an error,
/// the file is removed if possible. `next_step` is called before each write of zeros, may pause,
/// and returns the number of zeros to write.
pub(super) fn make(
    folder: &dyn Folder,
    header: Header,
    begin: &[u8],
    next_step: &dyn Fn() -> usize,
) -> io::Result<Arc<dyn SegmentFile>> {
    let made = fill(folder, header, begin, next_step).and_then(|file| {
        folder.rename(UNFINISHED, &header.number.file_name())?;
        folder.sync()?;
        Ok(file)
    });
    if made.is_err() {
        // Free the space for other writers. If the removal fails, the next attempt overwrites the
        // file.
        let _ = folder.remove(UNFINISHED);
    }
    made
}

fn fill(
    folder: &dyn Folder,
    header: Header,
    begin: &[u8],
    next_step: &dyn Fn() -> usize,
) -> io::Result<Arc<dyn SegmentFile>> {
    let file = folder.create(UNFINISHED, header.bytes.into())?;
    let bytes = header.bytes as usize;
    let mut at = 0;
    while at < bytes {
        let step = next_step().min(bytes - at);
        file.write_zeros(at as u64, step)?;
        at += step;
    }
    file.sync()?;
    file.write_at(0, &header.encode())?;
    if !begin.is_empty() {
        file.write_at(u64::from(FIRST_SECTOR) * SECTOR as u64, begin)?;
    }
    Ok(file)
}
