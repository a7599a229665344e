//! The format of a segment file. A replica stores the audit log as a series of segment files. Each
//! file has a header, then a frame per *chain entry* (an encrypted audit entry with its hash in the
//! log's hash chain).
//!
//! ```text
//! header  "CONCLAVA" ‖ format u8 ‖ number u64 ‖ first index u64 ‖ domain id [16] ‖ crc32c u32
//! frame   length u32 ‖ crc32c(payload) u32 ‖ payload (a ChainEntry, at most 65 KiB)
//! ```
//! Integers are big-endian; the header's checksum covers all preceding bytes.
//!
//! An interrupted write leaves a *torn* tail: an unreadable frame with no readable frame after it.
//! An unreadable frame followed by readable frames is *damage*. Only the newest segment may be
//! torn, and only beyond the position of the last durable snapshot. The replica knows that position
//! and treats a torn tail elsewhere as damage too. Checksums detect only accidents, so entries are
//! also verified against the hash chain to detect tampering.

use conclave_proto::audit::ChainEntry;
use prost::Message;

use crate::DomainId;
use crate::chain::{ChainFields, MAX_ENCRYPTED, MAX_SIZE};

/// The first bytes of every segment file.
pub const MAGIC: [u8; 8] = *b"CONCLAVA";

/// The version of the segment format.
pub const FORMAT: u8 = 1;

/// The size of the header, and so the offset of the first frame.
pub const HEADER_LEN: usize = 8 + 1 + 8 + 8 + 16 + 4;

/// The size of a frame's length and checksum.
pub const FRAME_OVERHEAD: usize = 4 + 4;

/// Maximum size of a payload: the ciphertext, plus ample room for the remaining fields of a chain
/// entry.
pub const MAX_PAYLOAD: usize = MAX_ENCRYPTED + 1024;

/// The work budget of [`has_later_frame`], in checksummed bytes: a factor on the remaining length,
/// plus a constant, because even a short tail can contain a few large bogus lengths.
const SEARCH_BUDGET_PER_BYTE: usize = 8;
const SEARCH_BUDGET_MIN: usize = 64 * MAX_PAYLOAD;

/// The header of a segment file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The position of the segment among the log's segments.
    pub number: u64,
    /// The index of the segment's first chain entry.
    pub first_index: u64,
    /// The domain that owns the log.
    pub domain: DomainId,
}

/// Encodes a header, including magic and checksum.
pub fn encode_header(header: &Header) -> [u8; HEADER_LEN] {
    let mut bytes = [0; HEADER_LEN];
    bytes[..8].copy_from_slice(&MAGIC);
    bytes[8] = FORMAT;
    bytes[9..17].copy_from_slice(&header.number.to_be_bytes());
    bytes[17..25].copy_from_slice(&header.first_index.to_be_bytes());
    bytes[25..41].copy_from_slice(&header.domain);
    let crc = crc32c::crc32c(&bytes[..41]);
    bytes[41..].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// Parses the header at the start of a segment file.
///
/// # Errors
/// Fails if the header is torn or damaged, or has an unknown format.
pub fn parse_header(file: &[u8]) -> Result<Header, HeaderError> {
    let Some(bytes) = file.first_chunk::<HEADER_LEN>() else { return Err(HeaderError::Torn) };
    // A crash can leave a file that has its length but not yet its content.
    if file.iter().all(|byte| *byte == 0) {
        return Err(HeaderError::Torn);
    }
    if bytes[..8] != MAGIC {
        return Err(HeaderError::Magic);
    }
    if be_u32(&bytes[41..]) != crc32c::crc32c(&bytes[..41]) {
        return Err(HeaderError::Checksum);
    }
    if bytes[8] != FORMAT {
        return Err(HeaderError::Format { found: bytes[8] });
    }
    let mut domain = [0; 16];
    domain.copy_from_slice(&bytes[25..41]);
    Ok(Header { number: be_u64(&bytes[9..17]), first_index: be_u64(&bytes[17..25]), domain })
}

/// Encodes a chain entry as a frame.
pub fn encode_frame(chain_entry: &ChainEntry) -> Vec<u8> {
    let mut frame = Vec::with_capacity(FRAME_OVERHEAD + chain_entry.encoded_len());
    append_frame(chain_entry, &mut frame);
    frame
}

/// Appends the frame of a chain entry to `out`, and returns the length of the frame.
pub fn append_frame(chain_entry: &ChainEntry, out: &mut Vec<u8>) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0; FRAME_OVERHEAD]);
    chain_entry.encode_raw(out);
    let (prefix, payload) = out[start..].split_at_mut(FRAME_OVERHEAD);
    debug_assert!(payload.len() <= MAX_PAYLOAD, "a checked chain entry fits a frame");
    prefix[..4].copy_from_slice(&(payload.len() as u32).to_be_bytes());
    prefix[4..].copy_from_slice(&crc32c::crc32c(payload).to_be_bytes());
    out.len() - start
}

/// Reads the frames of a segment in order. To follow a growing file, call [`Reader::resume`] with
/// the end of the last frame.
#[derive(Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
    offset: u64,
    next_index: u64,
}

/// A chain entry and its end offset in the file.
#[derive(Debug, Clone, PartialEq)]
pub struct Frame {
    /// The chain entry. The hash is not verified yet.
    pub chain_entry: ChainEntry,
    /// Offset of the byte after this frame, from the beginning of the file.
    pub end: u64,
}

impl<'a> Reader<'a> {
    /// Parses the header and returns a reader at the first frame.
    ///
    /// # Errors
    /// See [`parse_header`].
    pub fn open(file: &'a [u8]) -> Result<(Header, Self), HeaderError> {
        let header = parse_header(file)?;
        let rest = &file[HEADER_LEN..];
        Ok((header, Self::resume(rest, HEADER_LEN as u64, header.first_index)))
    }

    /// Continues at `offset` in the file. `rest` must start with the frame of entry `next_index`.
    pub fn resume(rest: &'a [u8], offset: u64, next_index: u64) -> Self {
        Self { rest, offset, next_index }
    }

    /// The file offset of the next frame.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Reads the next frame. Returns `None` at a clean end of the file.
    ///
    /// # Errors
    /// Fails on a torn or damaged frame. The reader does not advance, so the next call repeats the
    /// error.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let (offset, index) = (self.offset, self.next_index);
        let damage = |reason| FrameError::Damage { offset, index, reason };
        let payload = match frame_payload(self.rest) {
            Ok(payload) => payload,
            Err(reason) if has_later_frame(&self.rest[1..], index) => return Err(damage(reason)),
            Err(_) => return Err(FrameError::Torn { offset, index }),
        };
        let chain_entry = decode_chain_entry(payload).ok_or(damage(FrameDamage::InvalidPayload))?;
        if chain_entry.index != index {
            return Err(damage(FrameDamage::Index { found: chain_entry.index }));
        }
        let used = FRAME_OVERHEAD + payload.len();
        self.rest = &self.rest[used..];
        self.offset += used as u64;
        self.next_index += 1;
        Ok(Some(Frame { chain_entry, end: self.offset }))
    }
}

fn frame_payload(bytes: &[u8]) -> Result<&[u8], FrameDamage> {
    let Some((head, rest)) = bytes.split_at_checked(FRAME_OVERHEAD) else {
        return Err(FrameDamage::Short);
    };
    let len = be_u32(&head[..4]) as usize;
    if len == 0 || len > MAX_PAYLOAD {
        return Err(FrameDamage::Length { found: len as u32 });
    }
    let payload = rest.get(..len).ok_or(FrameDamage::Short)?;
    match be_u32(&head[4..]) == crc32c::crc32c(payload) {
        true => Ok(payload),
        false => Err(FrameDamage::Checksum),
    }
}

/// Decodes a well-formed, canonically encoded chain entry. The index must be below [`MAX_SIZE`], so
/// incrementing cannot overflow.
fn decode_chain_entry(payload: &[u8]) -> Option<ChainEntry> {
    let chain_entry = ChainEntry::decode(payload).ok()?;
    let is_valid = chain_entry.hash.len() == 32
        && chain_entry.index < MAX_SIZE
        && ChainFields::from_proto(&chain_entry).is_ok();
    (is_valid && chain_entry.encode_to_vec() == payload).then_some(chain_entry)
}

/// Searches the bytes after an unreadable frame for a valid frame with a higher index. Also returns
/// true if the search exhausts its budget.
///
/// Any four bytes that look like a length cost a checksum over up to [`MAX_PAYLOAD`] bytes. Zeroes
/// and leftover ciphertext contain few plausible lengths. Only crafted input exhausts the budget,
/// and crafted input is damage, not a torn write.
fn has_later_frame(bytes: &[u8], index: u64) -> bool {
    let mut budget = SEARCH_BUDGET_MIN + SEARCH_BUDGET_PER_BYTE * bytes.len();
    for start in 0..bytes.len() {
        let found = frame_payload(&bytes[start..]);
        if let Ok(payload) = found
            && let Some(chain_entry) = decode_chain_entry(payload)
            && chain_entry.index > index
        {
            return true;
        }
        if matches!(found, Ok(_) | Err(FrameDamage::Checksum)) {
            let summed = be_u32(&bytes[start..start + 4]) as usize;
            let Some(rest) = budget.checked_sub(summed) else { return true };
            budget = rest;
        }
    }
    false
}

fn be_u32(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |n, byte| n << 8 | u32::from(*byte))
}

fn be_u64(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |n, byte| n << 8 | u64::from(*byte))
}

/// An error from reading a segment header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum HeaderError {
    /// The file is too short, or contains only zeroes.
    #[error("the segment's header is incomplete (torn write)")]
    Torn,
    #[error("this is not an audit segment: it does not begin with CONCLAVA")]
    Magic,
    #[error("the segment's header is damaged: its checksum does not match")]
    Checksum,
    #[error("the segment has format {found}, this version reads {FORMAT}; use a newer version")]
    Format { found: u8 },
}

/// An error from reading a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum FrameError {
    /// The last write was interrupted. The file is readable up to `offset` and can be truncated
    /// there.
    #[error("the segment ends in a torn frame at byte {offset} (entry {index})")]
    Torn { offset: u64, index: u64 },
    /// The frame that starts at `offset` was corrupted after the write.
    #[error("the segment is damaged at byte {offset} (entry {index}): {reason}")]
    Damage { offset: u64, index: u64, reason: FrameDamage },
}

/// The defect of a damaged frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum FrameDamage {
    #[error("the frame goes beyond the end of the file")]
    Short,
    #[error("invalid frame length {found}")]
    Length { found: u32 },
    #[error("the checksum does not match")]
    Checksum,
    #[error("the payload is not a valid chain entry")]
    InvalidPayload,
    #[error("found entry {found} instead")]
    Index { found: u64 },
}
