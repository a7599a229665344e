//! The size and the header of a segment, one of the preallocated files of the Raft log.

use super::ids::{LogOwner, SegmentNumber};
use super::sector::{PAGE_SECTORS, SECTOR, Salt};

pub(crate) const SEGMENT_BYTES: u32 = 16 << 20;
/// The smallest size for tests: enough for the header, two batches, and the closing batch.
pub(crate) const SEGMENT_BYTES_MIN: u32 = 16 << 10;

const MAGIC: [u8; 8] = *b"ccl-raft";
/// The format this version writes and reads.
pub(crate) const FORMAT: u32 = 2;
/// The first sector for batches. The header has a whole page.
pub(crate) const FIRST_BATCH_SECTOR: u32 = PAGE_SECTORS;

/// The first sector of every segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) owner: LogOwner,
    pub(crate) number: SegmentNumber,
    pub(crate) bytes: u32,
}

/// Why a header cannot be decoded.
pub(crate) enum HeaderError {
    Damaged,
    /// The header is intact, but has another format version.
    Format(u32),
}

impl Header {
    pub(crate) fn salt(&self) -> Salt {
        Salt::of(&self.owner, self.number)
    }

    pub(crate) fn encode(&self) -> [u8; SECTOR] {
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
    pub(crate) fn decode(sector: &[u8]) -> Result<Self, HeaderError> {
        let fields = Fields::of(sector).ok_or(HeaderError::Damaged)?;
        if fields.format != FORMAT {
            return Err(HeaderError::Format(fields.format));
        }
        if fields.header.encode() != sector {
            return Err(HeaderError::Damaged);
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
        let is_intact = sector.len() == SECTOR && crc32c::crc32c(body).to_be_bytes() == *sum;
        let body = body.strip_prefix(&MAGIC).filter(|_| is_intact)?;
        let (format, body) = body.split_first_chunk()?;
        let (domain, body) = body.split_first_chunk()?;
        let (raft_id, body) = body.split_first_chunk()?;
        let (number, body) = body.split_first_chunk()?;
        let (bytes, _) = body.split_first_chunk()?;
        let owner = LogOwner { domain: *domain, raft_id: u64::from_be_bytes(*raft_id) };
        let number = SegmentNumber(u32::from_be_bytes(*number));
        let header = Header { owner, number, bytes: u32::from_be_bytes(*bytes) };
        Some(Self { format: u32::from_be_bytes(*format), header })
    }
}
