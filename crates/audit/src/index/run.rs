//! The format of a run, and lookups in a run.
//!
//! ```text
//! run           offset u64 of each part, and of the end ‖ posting pages ‖ time pages ‖ header
//! posting page  for each posting in ascending order, the varint of the difference to the previous one
//! posting       term hash u32, followed by the bits of the block's position in the span
//! time page     for each of up to 256 blocks: earliest time u64 ‖ latest time u64
//! header        run id [16] ‖ first described entry u64 ‖ for each time page: earliest ‖ latest time
//! context       format u8 ‖ level u8 ‖ span number u64 ‖ chain hash [32] ‖ run id [16] ‖ part u32
//! ```
//!
//! Each page and the header is a separately encrypted *part*, bound to its context. The header's
//! context has zeros for the run id. The first bits of a term's hash choose the posting page, so a
//! lookup reads one page for each term. The offsets need no protection: a wrong offset leads to
//! bytes that do not decrypt.

#![expect(clippy::disallowed_methods, reason = "parses decrypted parts of the audit index")]

use std::io::ErrorKind;
use std::ops::RangeInclusive;

use conclave_crypto::Secret;
use conclave_proto::audit::ChainEntry;
use prost::encoding::decode_varint;

use super::host::{Host, IndexError};
use super::span::Span;
use super::terms::TermHash;

/// Changes with the layout and with the terms. A run of another format is rebuilt.
const FORMAT: u8 = 1;
/// A posting page has the terms of 2^2 blocks on average: about 4 KiB.
const BLOCK_BITS_PER_POSTING_PAGE: u32 = 2;
pub(super) const BLOCKS_PER_TIME_PAGE: usize = 256;
pub(super) const OFFSET_LEN: usize = 8;
/// Far above every real part. A term that occurs in every block of the largest run takes 64 KiB.
const PART_LEN_MAX: u64 = 1 << 20;

/// An authentic summary of a span. The pages stay encrypted until a lookup needs a page.
pub(super) struct Run {
    pub(super) address: Address,
    /// The first entry that the run describes. Earlier entries of the span were archived.
    pub(super) first_entry: u64,
    /// The times of each time page.
    pub(super) page_times: Vec<TimeRange>,
    /// The encoded run, at level 0. Higher levels are on the disk.
    pub(super) in_memory: Option<Vec<u8>>,
}

/// Binds the parts of a run to their place, to the log, and to one another.
#[derive(Clone)]
pub(super) struct Address {
    pub(super) span: Span,
    /// The number of the audit key of the span's last entry. This key encrypts the run.
    pub(super) key: u32,
    /// The chain hash after the span's last entry, which covers all earlier entries.
    pub(super) chain_hash: Vec<u8>,
    /// Keeps the parts of two runs of the same span apart.
    pub(super) run_id: [u8; 16],
}

/// The earliest and the latest time of some entries. The entries need not be ordered by time.
#[derive(Clone, Copy)]
pub(super) struct TimeRange {
    pub(super) min_ms: u64,
    pub(super) max_ms: u64,
}

impl Run {
    /// Reads the header of a stored run. `last` is the last entry of the span in the node's log.
    pub(super) fn open(host: &dyn Host, span: Span, last: &ChainEntry) -> Result<Self, IndexError> {
        let address = Address::new(span, last, [0; 16]);
        let mut run = Self { address, first_entry: 0, page_times: Vec::new(), in_memory: None };
        let header = run.read_part(host, run.address.header_part())?;
        let (run_id, rest) = header.expose().split_first_chunk().ok_or(run.damaged())?;
        let (first_entry, times) = rest.split_first_chunk().ok_or(run.damaged())?;
        run.address.run_id = *run_id;
        run.first_entry = u64::from_be_bytes(*first_entry);
        run.page_times = decode_times(times, run.address.time_pages()).ok_or(run.damaged())?;
        Ok(run)
    }

    pub(super) fn span(&self) -> Span {
        self.address.span
    }

    /// For each block of the span: whether the block overlaps the period, and has a term of each
    /// clause.
    pub(super) fn find_blocks(
        &self,
        host: &dyn Host,
        period_ms: &RangeInclusive<u64>,
        clauses: &[Vec<TermHash>],
    ) -> Result<Vec<bool>, IndexError> {
        let mut candidates = self.blocks_in_period(host, period_ms)?;
        for clause in clauses {
            if !candidates.contains(&true) {
                break;
            }
            let mut remaining = vec![false; candidates.len()];
            for hash in clause {
                for posting in self.read_postings(host, self.address.page_of(*hash))? {
                    let (found, block) = self.address.split_posting(posting);
                    remaining[block] |= found == *hash && candidates[block];
                }
            }
            candidates = remaining;
        }
        Ok(candidates)
    }

    fn blocks_in_period(
        &self,
        host: &dyn Host,
        period_ms: &RangeInclusive<u64>,
    ) -> Result<Vec<bool>, IndexError> {
        let mut blocks = vec![false; self.span().block_count()];
        for (page, blocks) in blocks.chunks_mut(BLOCKS_PER_TIME_PAGE).enumerate() {
            let times = self.page_times[page];
            if times.is_within(period_ms) {
                blocks.fill(true);
            } else if times.overlaps(period_ms) {
                for (block, times) in blocks.iter_mut().zip(self.read_times(host, page)?) {
                    *block = times.overlaps(period_ms);
                }
            }
        }
        Ok(blocks)
    }

    /// The postings of a page, in ascending order.
    pub(super) fn read_postings(
        &self,
        host: &dyn Host,
        page: usize,
    ) -> Result<Vec<u64>, IndexError> {
        let part = self.read_part(host, page)?;
        let (mut rest, mut postings, mut posting) = (part.expose(), Vec::new(), 0_u64);
        while !rest.is_empty() {
            let next = decode_varint(&mut rest).ok().and_then(|step| posting.checked_add(step));
            posting = next.ok_or(self.damaged())?;
            postings.push(posting);
        }
        Ok(postings)
    }

    /// The times of each block of a time page.
    pub(super) fn read_times(
        &self,
        host: &dyn Host,
        page: usize,
    ) -> Result<Vec<TimeRange>, IndexError> {
        let part = self.read_part(host, self.address.posting_pages() + page)?;
        let blocks = self.span().block_count().min(BLOCKS_PER_TIME_PAGE);
        decode_times(part.expose(), blocks).ok_or(self.damaged())
    }

    fn read_part(&self, host: &dyn Host, part: usize) -> Result<Secret, IndexError> {
        let offsets = self.read_bytes(host, (part * OFFSET_LEN) as u64, 2 * OFFSET_LEN)?;
        let [start, end] = decode_pair(&offsets).ok_or(self.damaged())?;
        let len = end.checked_sub(start).filter(|len| *len <= PART_LEN_MAX);
        let encrypted = self.read_bytes(host, start, len.ok_or(self.damaged())? as usize)?;
        let context = self.address.context(part);
        host.decrypt_part(self.address.key, &context, &encrypted)?.ok_or(self.damaged())
    }

    fn read_bytes(&self, host: &dyn Host, offset: u64, len: usize) -> Result<Vec<u8>, IndexError> {
        if let Some(bytes) = &self.in_memory {
            let range = bytes.get(offset as usize..).and_then(|rest| rest.get(..len));
            return range.map(<[u8]>::to_vec).ok_or(self.damaged());
        }
        host.disk().read(self.span(), offset, len).map_err(|error| match error.kind() {
            ErrorKind::ResourceBusy => IndexError::NotReady(error.to_string()),
            _ => self.damaged(),
        })
    }

    fn damaged(&self) -> IndexError {
        IndexError::Damaged(self.span())
    }
}

impl Address {
    /// `last` is the last entry of the span.
    pub(super) fn new(span: Span, last: &ChainEntry, run_id: [u8; 16]) -> Self {
        let key = last.entry.as_ref().map_or(0, |entry| entry.key);
        Self { span, key, chain_hash: last.hash.clone(), run_id }
    }

    pub(super) fn context(&self, part: usize) -> Vec<u8> {
        let run_id = if part == self.header_part() { [0; 16] } else { self.run_id };
        let (number, part) = (self.span.number.to_be_bytes(), (part as u32).to_be_bytes());
        [&[FORMAT, self.span.level][..], &number, &self.chain_hash, &run_id, &part].concat()
    }

    pub(super) fn posting_pages(&self) -> usize {
        1 << self.page_bits()
    }

    pub(super) fn time_pages(&self) -> usize {
        self.span.block_count().div_ceil(BLOCKS_PER_TIME_PAGE)
    }

    pub(super) fn header_part(&self) -> usize {
        self.posting_pages() + self.time_pages()
    }

    pub(super) fn page_of(&self, hash: TermHash) -> usize {
        (u64::from(hash) >> (TermHash::BITS - self.page_bits())) as usize
    }

    /// `block` is the position in the span.
    pub(super) fn posting(&self, hash: TermHash, block: usize) -> u64 {
        (u64::from(hash) << self.span.block_bits()) | block as u64
    }

    /// The inverse of [`Self::posting`].
    pub(super) fn split_posting(&self, posting: u64) -> (TermHash, usize) {
        let hash = (posting >> self.span.block_bits()) as TermHash;
        (hash, posting as usize & (self.span.block_count() - 1))
    }

    fn page_bits(&self) -> u32 {
        self.span.block_bits().saturating_sub(BLOCK_BITS_PER_POSTING_PAGE)
    }
}

impl TimeRange {
    /// The times of no entries.
    pub(super) const EMPTY: Self = Self { min_ms: u64::MAX, max_ms: 0 };

    pub(super) fn union(self, other: Self) -> Self {
        Self { min_ms: self.min_ms.min(other.min_ms), max_ms: self.max_ms.max(other.max_ms) }
    }

    fn overlaps(self, period_ms: &RangeInclusive<u64>) -> bool {
        self.min_ms <= *period_ms.end() && *period_ms.start() <= self.max_ms
    }

    fn is_within(self, period_ms: &RangeInclusive<u64>) -> bool {
        period_ms.contains(&self.min_ms) && period_ms.contains(&self.max_ms)
    }
}

pub(super) fn encode_times(times: &[TimeRange]) -> Vec<u8> {
    times.iter().flat_map(|it| [it.min_ms, it.max_ms]).flat_map(u64::to_be_bytes).collect()
}

fn decode_times(bytes: &[u8], count: usize) -> Option<Vec<TimeRange>> {
    let range = |pair| decode_pair(pair).map(|[min_ms, max_ms]| TimeRange { min_ms, max_ms });
    let times: Vec<_> = bytes.chunks(16).map(range).collect::<Option<_>>()?;
    (times.len() == count).then_some(times)
}

fn decode_pair(bytes: &[u8]) -> Option<[u64; 2]> {
    let (first, second) = bytes.split_first_chunk()?;
    Some([*first, second.try_into().ok()?].map(u64::from_be_bytes))
}
