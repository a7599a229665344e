//! Reads a Raft log of format 1.
//!
//! ```text
//! header  "ccl-raft" ‖ format u32 = 1 ‖ domain id [16] ‖ Raft id u64 ‖ number u32 ‖ size u32 ‖ zeros ‖ crc32c [4]
//! sector  checksum u32 ‖ batch number u64 ‖ position u16 ‖ count u16 ‖ payload [496]
//! record  kind u8 ‖ length u32 ‖ crc32c of the other fields [4] ‖ body
//! ```
//!
//! A segment has sectors of 512 bytes. Each *batch* begins on a page of 8 sectors, and the payloads
//! of a batch are records. Unwritten sectors are zeros. Only the last batch of a log may lack
//! sectors: a crash interrupted the write, so the node never acknowledged the batch.

use std::collections::BTreeMap;

use conclave_proto::raft::{Entry, LogId};
use crc32c::{crc32c, crc32c_append};
use prost::Message;

pub(crate) const SECTOR: usize = 512;
pub(crate) const PAGE_SECTORS: usize = 8;
pub(crate) const MAGIC: &[u8] = b"ccl-raft";
const BLANK: [u8; SECTOR] = [0; SECTOR];

pub(crate) const ENTRY: u8 = 1;
pub(crate) const TRUNCATE: u8 = 2;
pub(crate) const PURGE: u8 = 3;
const VOTE: u8 = 4;
pub(crate) const COMMITTED: u8 = 5;
/// The first record of a segment, with a summary of the earlier segments.
pub(crate) const PROLOGUE: u8 = 6;

/// The result of the segments read so far.
#[derive(Debug, Default)]
pub(crate) struct Log {
    /// The entries from `keep_from` on, by index.
    entries: BTreeMap<u64, Entry>,
    keep_from: u64,
    last: Option<LogId>,
    purged: Option<LogId>,
    pub(crate) committed_index: u64,
    pub(crate) has_unfinished_batch: bool,
    /// The domain id and the Raft id.
    owner: Vec<u8>,
    last_batch: Option<u64>,
    /// A checksum over the checksums of all sectors.
    history: u32,
    /// Whether a segment without a whole batch was read. No batch may follow.
    has_ended: bool,
}

/// The format number in a sound header.
pub(crate) fn format_of(segment: &[u8]) -> Option<u32> {
    let (covered, checksum) = segment.get(..SECTOR)?.split_last_chunk::<4>()?;
    let format = covered.strip_prefix(MAGIC)?.first_chunk()?;
    (crc32c(covered).to_be_bytes() == *checksum).then(|| u32::from_be_bytes(*format))
}

impl Log {
    /// Entries before `keep_from` are checked, but not kept.
    pub(crate) fn new(domain: &[u8; 16], raft_id: u64, keep_from: u64) -> Self {
        Self { owner: [&domain[..], &raft_id.to_be_bytes()].concat(), keep_from, ..Self::default() }
    }

    /// Reads the next segment file. An error names the damage.
    pub(crate) fn push_segment(&mut self, number: u32, file: &[u8]) -> Result<(), String> {
        if format_of(file) != Some(1) {
            return Err("the header is unreadable".to_owned());
        }
        let place = [&self.owner[..], &number.to_be_bytes()].concat();
        if file[12..40] != place {
            return Err("the segment belongs to another node, or was renamed".to_owned());
        }
        let size = u32::from_be_bytes([file[40], file[41], file[42], file[43]]) as usize;
        if file.len() != size || !size.is_multiple_of(SECTOR * PAGE_SECTORS) {
            return Err(format!("the file has {} bytes instead of {size}", file.len()));
        }
        let segment = Segment { sectors: file.as_chunks().0, salt: crc32c(&place) };
        segment.expect_blank(1, PAGE_SECTORS)?;
        let mut at = PAGE_SECTORS;
        while let Some(batch) = segment.next_batch(at)? {
            let expected = self.last_batch.map(|last| last.wrapping_add(1));
            let expected = expected.unwrap_or(if number == 1 { 1 } else { batch.number });
            if self.has_ended || batch.number != expected {
                return Err(format!("the batch at sector {at} does not continue the log"));
            }
            if batch.checksums.len() < batch.end - at {
                segment.expect_blank(batch.end, segment.sectors.len())?;
                (self.has_unfinished_batch, self.has_ended) = (true, true);
                break;
            }
            self.push_payload(&batch.payload, at == PAGE_SECTORS)
                .map_err(|cause| format!("batch {}: {cause}", batch.number))?;
            for checksum in &batch.checksums {
                self.history = crc32c_append(self.history, checksum);
            }
            self.last_batch = Some(batch.number);
            at = batch.end.next_multiple_of(PAGE_SECTORS);
            segment.expect_blank(batch.end, at)?;
        }
        self.has_ended |= at == PAGE_SECTORS;
        Ok(())
    }

    /// The entries after the snapshot, whose last entry is `snapshot`.
    pub(crate) fn into_tail(mut self, snapshot: Option<LogId>) -> Result<Vec<Entry>, String> {
        if self.last_batch.is_none() {
            return Err("the Raft log has no batch".to_owned());
        }
        if let Some(id) = snapshot
            && self.entries.remove(&id.index).is_some_and(|entry| entry.log_id != snapshot)
        {
            return Err("the Raft log and the snapshot are of different histories".to_owned());
        }
        let first = snapshot.map_or(0, |id| id.index.saturating_add(1));
        let end = self.end().max(self.committed_index.saturating_add(1));
        match (first..end).find(|index| !self.entries.contains_key(index)) {
            Some(index) => Err(format!("neither the snapshot nor the Raft log has entry {index}")),
            None => Ok(self.entries.into_values().collect()),
        }
    }

    fn end(&self) -> u64 {
        self.last.map_or(0, |last| last.index.saturating_add(1))
    }

    fn push_payload(&mut self, mut payload: &[u8], mut is_first: bool) -> Result<(), String> {
        while is_first || payload.iter().any(|byte| *byte != 0) {
            let (kind, body, rest) =
                split_record(payload).ok_or("a record has a wrong checksum")?;
            if is_first != (kind == PROLOGUE) {
                return Err("a segment must begin with its only prologue".to_owned());
            }
            self.push_record(kind, body)?;
            (payload, is_first) = (rest, false);
        }
        Ok(())
    }

    fn push_record(&mut self, kind: u8, body: &[u8]) -> Result<(), String> {
        let malformed = |_| format!("a record of kind {kind} is malformed");
        let position = || Position::decode(body).map(|position| position.id).map_err(malformed);
        match kind {
            ENTRY => self.append(Entry::decode(body).map_err(malformed)?)?,
            TRUNCATE => self.truncate_after(position()?),
            PURGE => self.purge(position()?.ok_or("a purge names no entry")?),
            VOTE => {}
            COMMITTED => self.committed_index = position()?.map_or(0, |id| id.index),
            PROLOGUE => self.begin_segment(&Prologue::decode(body).map_err(malformed)?)?,
            _ => return Err(format!("a record has the unknown kind {kind}")),
        }
        Ok(())
    }

    fn append(&mut self, entry: Entry) -> Result<(), String> {
        let id = entry.log_id.ok_or("an entry has no log id")?;
        if self.last.is_some_and(|last| id.index != self.end() || id.term < last.term) {
            return Err(format!("entry {} is out of order", id.index));
        }
        self.last = Some(id);
        if id.index >= self.keep_from {
            self.entries.insert(id.index, entry);
        }
        Ok(())
    }

    fn truncate_after(&mut self, last: Option<LogId>) {
        let end = last.map_or(0, |last| last.index.saturating_add(1));
        if end < self.end() {
            let is_purged = self.purged.is_some_and(|purged| end <= purged.index.saturating_add(1));
            self.last = if is_purged { self.purged } else { last };
            self.entries.split_off(&self.end());
        }
    }

    fn purge(&mut self, last: LogId) {
        if self.purged.is_some_and(|purged| last.index <= purged.index) {
            return;
        }
        self.purged = Some(last);
        // A snapshot from the leader may have replaced the purged entries with another history.
        self.entries = self.entries.split_off(&last.index.saturating_add(1));
        if last.index.saturating_add(1) >= self.end() {
            self.last = Some(last);
        }
    }

    fn begin_segment(&mut self, prologue: &Prologue) -> Result<(), String> {
        if self.last_batch.is_none() {
            (self.last, self.purged) = (prologue.last, prologue.purged);
            self.committed_index = prologue.committed.map_or(0, |id| id.index);
            self.history = prologue.history;
        }
        match (prologue.last, prologue.history) == (self.last, self.history) {
            true => Ok(()),
            false => Err("the segment does not continue the segment before".to_owned()),
        }
    }
}

/// Returns the kind, the body and the remaining payload.
fn split_record(payload: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (head @ [kind, length @ ..], rest) = payload.split_first_chunk::<5>()?;
    let (checksum, rest) = rest.split_first_chunk::<4>()?;
    let (body, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    (crc32c_append(crc32c(head), body).to_be_bytes() == *checksum).then_some((*kind, body, rest))
}

/// The checksum of the sector `number`, whose bytes after the checksum are `rest`.
pub(crate) fn sector_checksum(salt: u32, number: usize, rest: &[u8]) -> [u8; 4] {
    crc32c_append(crc32c_append(salt, &(number as u32).to_be_bytes()), rest).to_be_bytes()
}

struct Segment<'a> {
    sectors: &'a [[u8; SECTOR]],
    salt: u32,
}

struct Batch {
    number: u64,
    /// The sector after the batch.
    end: usize,
    payload: Vec<u8>,
    /// Of the written sectors.
    checksums: Vec<[u8; 4]>,
}

impl Segment<'_> {
    fn first_written(&self, from: usize, end: usize) -> Option<usize> {
        (from..end).find(|number| self.sectors[*number] != BLANK)
    }

    fn expect_blank(&self, from: usize, end: usize) -> Result<(), String> {
        match self.first_written(from, end) {
            Some(number) => Err(format!("sector {number} has data outside of a batch")),
            None => Ok(()),
        }
    }

    /// The batch that begins at sector `at`. `None` if the rest of the segment is blank.
    fn next_batch(&self, at: usize) -> Result<Option<Batch>, String> {
        let Some(written) = self.first_written(at, self.sectors.len()) else { return Ok(None) };
        let (number, _, count) = self.place_of(written)?;
        let mut batch = Batch { number, end: at + count, payload: vec![], checksums: vec![] };
        if written >= batch.end || batch.end > self.sectors.len() {
            return Err(format!("sector {written} does not continue the log"));
        }
        for index in (at..batch.end).filter(|index| self.sectors[*index] != BLANK) {
            if self.place_of(index)? != (number, index - at, count) {
                return Err(format!("sector {index} does not continue the log"));
            }
            let sector = &self.sectors[index];
            batch.checksums.push([sector[0], sector[1], sector[2], sector[3]]);
            batch.payload.extend_from_slice(&sector[16..]);
        }
        Ok(Some(batch))
    }

    /// The batch number, the position and the count in a sector.
    fn place_of(&self, index: usize) -> Result<(u64, usize, usize), String> {
        let sector = &self.sectors[index];
        if sector[..4] != sector_checksum(self.salt, index, &sector[4..]) {
            return Err(format!("sector {index} has a wrong checksum"));
        }
        let number = |bytes: &[u8]| bytes.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
        let (position, count) = (number(&sector[12..14]), number(&sector[14..16]));
        Ok((number(&sector[4..12]), position as usize, count as usize))
    }
}

#[derive(Message)]
pub(crate) struct Position {
    #[prost(message, optional, tag = "1")]
    pub(crate) id: Option<LogId>,
}

#[derive(Message)]
pub(crate) struct Prologue {
    #[prost(message, optional, tag = "1")]
    pub(crate) purged: Option<LogId>,
    #[prost(message, optional, tag = "3")]
    pub(crate) last: Option<LogId>,
    #[prost(message, optional, tag = "5")]
    pub(crate) committed: Option<LogId>,
    #[prost(fixed32, tag = "6")]
    pub(crate) history: u32,
}
