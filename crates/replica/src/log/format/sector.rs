//! The layout of a batch in sectors. A *batch* is one durable write to a file of the Raft log (a
//! *segment*). A power loss may leave any subset of the batch's sectors on the disk. So each sector
//! has a checksum, the batch number, its position in the batch, and the batch's sector count.
//!
//! A sector is written once, from all zeros to its final content. So a single sector shows whether
//! it was written, and where its batch begins and ends. `record` defines the payload.

use super::ids::{LogOwner, SegmentNumber};

/// The unit of atomic writes, in bytes. Every disk promises at least 512.
pub(crate) const SECTOR: usize = 512;
/// Checksum [4], batch [8], position [2], count [2].
const HEADER: usize = 16;
/// Payload bytes per sector.
pub(crate) const PAYLOAD: usize = SECTOR - HEADER;
/// Each batch begins on a new page. The kernel writes whole pages, and would otherwise rewrite
/// acknowledged sectors of the previous batch.
pub(crate) const PAGE_SECTORS: u32 = 8;

/// Numbers the batches of a log, from 1, without gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BatchNumber(pub(crate) u64);

impl BatchNumber {
    pub(crate) const FIRST: Self = Self(1);

    pub(crate) fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The checksum seed of one segment, derived from the log's owner and the segment number. A sector
/// copied from elsewhere fails its checksum.
#[derive(Clone, Copy)]
pub(crate) struct Salt(u32);

impl Salt {
    pub(crate) fn of(owner: &LogOwner, segment: SegmentNumber) -> Self {
        let sum = crc32c::crc32c(&owner.domain);
        let sum = crc32c::crc32c_append(sum, &owner.raft_id.to_be_bytes());
        Self(crc32c::crc32c_append(sum, &segment.0.to_be_bytes()))
    }

    /// The checksum of a sector. `rest` is the sector without the checksum field.
    pub(crate) fn checksum(self, sector: u32, rest: &[u8]) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c_append(self.0, &sector.to_be_bytes()), rest)
    }
}

/// How many sectors a payload takes.
pub(crate) fn sectors_for(payload: usize) -> usize {
    payload.div_ceil(PAYLOAD)
}

/// The first sector of the page at or after `sector`.
pub(crate) fn round_up_to_page(sector: u32) -> u32 {
    sector.next_multiple_of(PAGE_SECTORS)
}

/// Converts an offset in a batch's payload to an offset in the file.
pub(crate) fn file_offset(first_sector: u32, payload_offset: usize) -> u64 {
    let sector = u64::from(first_sector) + (payload_offset / PAYLOAD) as u64;
    sector * SECTOR as u64 + (HEADER + payload_offset % PAYLOAD) as u64
}

/// Spreads the parts of a payload over sectors, padded with zeros.
pub(crate) fn encode_sectors(
    salt: Salt,
    first_sector: u32,
    batch: BatchNumber,
    parts: [&[u8]; 2],
    out: &mut Vec<u8>,
) {
    let [mut part, mut next] = parts;
    let count = sectors_for(part.len() + next.len());
    out.clear();
    out.reserve(count * SECTOR);
    for position in 0..count {
        let start = position * SECTOR;
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&batch.0.to_be_bytes());
        out.extend_from_slice(&(position as u16).to_be_bytes());
        out.extend_from_slice(&(count as u16).to_be_bytes());
        let end = start + SECTOR;
        while out.len() < end && !(part.is_empty() && next.is_empty()) {
            if part.is_empty() {
                part = std::mem::take(&mut next);
            }
            let (taken, rest) = part.split_at(part.len().min(end - out.len()));
            out.extend_from_slice(taken);
            part = rest;
        }
        out.resize(end, 0);
        let sum = salt.checksum(first_sector + position as u32, &out[start + 4..]);
        out[start..start + 4].copy_from_slice(&sum.to_be_bytes());
    }
}

/// A decoded sector.
pub(crate) enum Sector<'a> {
    /// All zeros: never written.
    Blank,
    Written(Written<'a>),
    Damaged,
}

/// A sector with a valid checksum.
pub(crate) struct Written<'a> {
    pub(crate) batch: BatchNumber,
    /// The position within the batch, from 0.
    pub(crate) position: u32,
    /// How many sectors the batch has.
    pub(crate) count: u32,
    pub(crate) payload: &'a [u8],
}

/// Decodes a sector. `number` is the sector's position in the segment.
pub(crate) fn decode_sector(salt: Salt, number: u32, sector: &[u8]) -> Sector<'_> {
    if sector == [0; SECTOR] {
        return Sector::Blank;
    }
    decode_written(salt, number, sector).map_or(Sector::Damaged, Sector::Written)
}

fn decode_written(salt: Salt, number: u32, sector: &[u8]) -> Option<Written<'_>> {
    let (sum, rest) = sector.split_first_chunk::<4>()?;
    let sum = u32::from_be_bytes(*sum);
    if sum != salt.checksum(number, rest) {
        return None;
    }
    let (batch, rest) = rest.split_first_chunk::<8>()?;
    let (position, rest) = rest.split_first_chunk::<2>()?;
    let (count, payload) = rest.split_first_chunk::<2>()?;
    let position = u32::from(u16::from_be_bytes(*position));
    let count = u32::from(u16::from_be_bytes(*count));
    let batch = BatchNumber(u64::from_be_bytes(*batch));
    (position < count).then_some(Written { batch, position, count, payload })
}

/// Extracts `len` payload bytes at the file offset `offset`. `bytes` contains whole sectors,
/// beginning with sector `first`. `None` if a sector is missing or damaged.
pub(crate) fn extract_payload(
    salt: Salt,
    bytes: &[u8],
    first: u32,
    offset: u64,
    len: usize,
) -> Option<Vec<u8>> {
    let mut number = u32::try_from(offset / SECTOR as u64).ok()?;
    let mut within = (offset % SECTOR as u64).checked_sub(HEADER as u64)? as usize;
    let mut payload = Vec::with_capacity(len);
    while payload.len() < len {
        let at = number.checked_sub(first)? as usize * SECTOR;
        let written = decode_written(salt, number, bytes.get(at..at + SECTOR)?)?;
        let rest = &written.payload[within..];
        payload.extend_from_slice(&rest[..rest.len().min(len - payload.len())]);
        (number, within) = (number + 1, 0);
    }
    Some(payload)
}

/// The half-open range of sectors that contains `len` payload bytes at the file offset `offset`.
pub(crate) fn span(offset: u64, len: usize) -> (u32, u32) {
    let first = offset / SECTOR as u64;
    let within = ((offset % SECTOR as u64) as usize).saturating_sub(HEADER);
    (first as u32, (first + (within + len).div_ceil(PAYLOAD).max(1) as u64) as u32)
}
