//! Checks every sector and replays every record when a log is opened.
//!
//! The log consists of zero-filled files (*segments*). Each durable write adds one *batch* of
//! *records* (entries, votes and other changes). A batch starts on a page of 4,096 bytes, and fills
//! whole sectors of 512 bytes. The first record of a segment is a *prologue*, which summarizes the
//! earlier segments. The last record of a batch is usually a MAC of the *history digest*, a hash
//! chain over all batches. A full segment ends with a *closing batch*, which has no other record.
//!
//! After a power loss, the replay must tell an incomplete write from damage to acknowledged
//! entries. A batch is written only after the sync of the previous batch, and each sector is
//! written only once. So three cases can be distinguished without guessing:
//!
//! - *Unused space* is all zeros.
//! - A *torn batch* is the last batch of the log, and its missing sectors are zeros. The batch was
//!   never acknowledged, and is erased.
//! - Any other invalid content is *damage*. The files stay unchanged.
//!
//! A record with valid checksums and an unknown kind is from a newer version, and is refused too.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::allocator::BlankSegment;
use super::dir::{LogDir, SegmentFile};
use super::error::Damage;
use super::format::history::{BatchHash, HistoryDigest};
use super::format::ids::{LogOwner, SegmentNumber};
use super::format::record::{LogChange, Prologue, Record, RecordError, decode};
use super::format::sector::{
    BatchNumber, SECTOR, Salt, Sector, Written, decode_sector, file_offset, round_up_to_page,
};
use super::format::segment::{FIRST_BATCH_SECTOR, Header, HeaderError, SEGMENT_BYTES_MIN};
use super::memory::MemoryLog;
use super::new_segment::UNFINISHED;
use super::slot::SlotKey;
use crate::disk::MacTag;

/// A segment that holds batches.
#[derive(Clone, Copy, Debug)]
pub(super) struct UsedSegment {
    pub(super) segment: SegmentNumber,
    /// The highest entry index in the segment, including truncated entries.
    pub(super) last_index: Option<u64>,
}

/// Why a log cannot be opened.
pub(super) enum ReplayError {
    Io(io::Error),
    Damage(Damage),
    Format(u32),
    UnknownKind { batch: u64, kind: u8 },
}

impl From<io::Error> for ReplayError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<Damage> for ReplayError {
    fn from(damage: Damage) -> Self {
        Self::Damage(damage)
    }
}

/// The result of a replay.
pub(super) struct ReplayedLog {
    pub(super) files: BTreeMap<SegmentNumber, Arc<dyn SegmentFile>>,
    /// The segments that hold batches, oldest first; never empty.
    pub(super) used_segments: VecDeque<UsedSegment>,
    /// The blank segments after `used_segments`.
    pub(super) ready: VecDeque<BlankSegment>,
    /// The first free sector in the last segment of `used_segments`.
    pub(super) next_sector: u32,
    /// The number of sectors in the same segment.
    pub(super) sectors: u32,
    pub(super) next_batch: BatchNumber,
    pub(super) history: HistoryDigest,
    /// The MAC in the last batch. Not verified here, because the node learns the MAC key only when
    /// it is unsealed.
    pub(super) tag: Option<MacTag>,
}

/// The sorted numbers of the existing segments.
pub(super) fn segment_numbers(dir: &dyn LogDir) -> io::Result<Vec<SegmentNumber>> {
    let names = dir.names()?;
    let mut numbers: Vec<_> =
        names.iter().filter_map(|name| SegmentNumber::from_file_name(name)).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// Checks all segments, and replays their records into `memory`.
pub(super) fn replay_log(
    dir: &dyn LogDir,
    owner: LogOwner,
    slot_key: &SlotKey,
    memory: &mut MemoryLog,
) -> Result<ReplayedLog, ReplayError> {
    // A killed process may have renamed segments without syncing the directory.
    dir.sync()?;
    let numbers = segment_numbers(dir)?;
    let (Some(first), Some(last)) = (numbers.first(), numbers.last()) else {
        return Err(Damage::NoSegment.into());
    };
    for (number, found) in (first.0..=last.0).zip(&numbers) {
        if number != found.0 {
            return Err(Damage::MissingSegment { segment: number }.into());
        }
    }
    let mut replay = Replay {
        slot_key,
        memory,
        files: BTreeMap::new(),
        used_segments: VecDeque::new(),
        ready: VecDeque::new(),
        end: None,
        torn: None,
    };
    let mut bytes = Vec::new();
    for &number in &numbers {
        let file = dir.open(&number.file_name())?;
        // The page cache may hold unsynced writes of an earlier process, or differ from the disk
        // after a failed sync. Trust only the disk.
        file.sync()?;
        file.drop_cache()?;
        let header = read_segment(&*file, owner, number, &mut bytes)?;
        replay.replay_segment(header, file, &bytes)?;
    }
    let Some(BatchEnd { batch, history, tag, is_closing, next_sector, sectors }) = replay.end
    else {
        return Err(Damage::Discontinuity { segment: first.0 }.into());
    };
    if is_closing && replay.ready.is_empty() {
        return Err(Damage::MissingSegment { segment: last.next().0 }.into());
    }
    if let Some(index) = replay.memory.first_missing() {
        return Err(Damage::Missing { index }.into());
    }
    // Change files only after the log has passed all checks.
    if let Some(torn) = replay.torn {
        torn.erase()?;
    }
    match dir.remove(UNFINISHED) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    Ok(ReplayedLog {
        files: replay.files,
        used_segments: replay.used_segments,
        ready: replay.ready,
        next_sector,
        sectors,
        next_batch: batch.next(),
        history,
        tag,
    })
}

/// Reads a whole file and checks its header and its size.
fn read_segment(
    file: &dyn SegmentFile,
    owner: LogOwner,
    number: SegmentNumber,
    bytes: &mut Vec<u8>,
) -> Result<Header, ReplayError> {
    let segment = number.0;
    let mut sector = [0; SECTOR];
    let found = file.len()?;
    if found < SECTOR as u64 {
        return Err(Damage::Header { segment }.into());
    }
    file.read_at(0, &mut sector)?;
    let header = Header::decode(&sector).map_err(|error| match error {
        HeaderError::Format(format) => ReplayError::Format(format),
        HeaderError::Damaged => Damage::Header { segment }.into(),
    })?;
    if header.owner != owner || header.number != number {
        let Header { owner: LogOwner { domain, raft_id }, number, .. } = header;
        let domain = u128::from_be_bytes(domain);
        let number = number.0;
        let found = format!("segment {number:08x} of Raft id {raft_id} in domain {domain:032x}");
        return Err(Damage::Foreign { segment, found }.into());
    }
    let expected = u64::from(header.bytes);
    if found != expected || header.bytes < SEGMENT_BYTES_MIN || !expected.is_multiple_of(4096) {
        return Err(Damage::Size { segment, found, expected }.into());
    }
    if bytes.len() != header.bytes as usize {
        // `resize` would fill a whole segment byte by byte, which slows every start of a debug build.
        *bytes = vec![0; header.bytes as usize];
    }
    file.read_at(0, bytes)?;
    Ok(header)
}

struct Replay<'a> {
    slot_key: &'a SlotKey,
    memory: &'a mut MemoryLog,
    files: BTreeMap<SegmentNumber, Arc<dyn SegmentFile>>,
    used_segments: VecDeque<UsedSegment>,
    ready: VecDeque<BlankSegment>,
    /// The end of the last valid batch.
    end: Option<BatchEnd>,
    torn: Option<TornBatch>,
}

#[derive(Clone, Copy)]
struct BatchEnd {
    batch: BatchNumber,
    history: HistoryDigest,
    tag: Option<MacTag>,
    /// Whether the batch says that the next segment exists.
    is_closing: bool,
    next_sector: u32,
    sectors: u32,
}

/// A partly written batch.
struct TornBatch {
    file: Arc<dyn SegmentFile>,
    first: u32,
    end: u32,
}

impl TornBatch {
    /// Durably overwrites the batch with zeros, before any other write. After a power loss in
    /// between, the next start finds a smaller part of the batch.
    fn erase(&self) -> io::Result<()> {
        let zeros = vec![0; (self.end - self.first) as usize * SECTOR];
        self.file.write_at(u64::from(self.first) * SECTOR as u64, &zeros)
    }
}

impl Replay<'_> {
    fn replay_segment(
        &mut self,
        header: Header,
        file: Arc<dyn SegmentFile>,
        bytes: &[u8],
    ) -> Result<(), ReplayError> {
        let segment = Segment { number: header.number, salt: header.salt(), bytes };
        segment.expect_blank(1, FIRST_BATCH_SECTOR)?;
        let mut at = FIRST_BATCH_SECTOR;
        let mut used_segment = None;
        while let Some(batch) = segment.next_batch(at, self.end.map(|end| end.batch))? {
            // No batch may follow a torn batch or a blank segment.
            if self.torn.is_some() || !self.ready.is_empty() {
                return Err(segment
                    .out_of_sequence(batch.first, self.end.map(|end| end.batch))
                    .into());
            }
            at = round_up_to_page(batch.end);
            segment.expect_blank(batch.end, at)?;
            if !batch.is_complete {
                segment.expect_blank(at, segment.sectors())?;
                self.torn =
                    Some(TornBatch { file: file.clone(), first: batch.first, end: batch.end });
                break;
            }
            let used_segment = used_segment
                .get_or_insert(UsedSegment { segment: header.number, last_index: None });
            let (history, tag) =
                self.replay_batch(&segment, &batch, &mut used_segment.last_index)?;
            self.end = Some(BatchEnd {
                batch: batch.number,
                history,
                tag,
                is_closing: batch.is_closing(),
                next_sector: at,
                sectors: segment.sectors(),
            });
        }
        match used_segment {
            Some(used_segment) => {
                self.used_segments.push_back(used_segment);
                self.files.insert(header.number, file);
            }
            None => self.ready.push_back((header.number, file)),
        }
        Ok(())
    }

    /// Replays the records of a complete batch, and raises `last_index` to the highest entry index.
    /// Returns the history digest after the batch, and the batch's MAC.
    fn replay_batch(
        &mut self,
        segment: &Segment<'_>,
        batch: &Batch,
        last_index: &mut Option<u64>,
    ) -> Result<(HistoryDigest, Option<MacTag>), ReplayError> {
        let number = segment.number.0;
        let mut before = self.end.map_or(HistoryDigest::default(), |end| end.history);
        let mut offset = 0;
        loop {
            let decoded = decode(&batch.payload.slice(offset..));
            let record = decoded.map_err(|error| segment.record_error(batch, error))?;
            let expects_prologue = batch.first == FIRST_BATCH_SECTOR && offset == 0;
            let (start, offset_in_file) = (offset, file_offset(batch.first, offset));
            offset += record.as_ref().map_or(0, |(_, bytes)| *bytes);
            let earlier_records = [&batch.payload[..start], &[]];
            match record {
                Some((Record::Prologue(prologue), _)) if expects_prologue => {
                    before = self.check_prologue(number, prologue)?;
                }
                _ if expects_prologue => {
                    return Err(Damage::Discontinuity { segment: number }.into());
                }
                // Only padding remains, so the batch has no MAC.
                None => {
                    let hash = BatchHash::default();
                    return Ok((before.with_batch(batch.number, earlier_records, hash), None));
                }
                Some((Record::MacTag { tag, hash }, _))
                    if batch.payload[offset..].iter().all(|b| *b == 0) =>
                {
                    return Ok((before.with_batch(batch.number, earlier_records, hash), Some(tag)));
                }
                Some((Record::Prologue(_) | Record::MacTag { .. }, _)) => {
                    return Err(segment.record_error(batch, RecordError::Content));
                }
                Some((Record::LogChange(change), _)) => {
                    if let LogChange::Append(entry) = &change {
                        let (found, bounds) = (entry.log_id, self.memory.bounds());
                        if !bounds.continues_with(found) {
                            return Err(Damage::Order { found, last: bounds.last }.into());
                        }
                        *last_index = (*last_index).max(Some(found.index));
                    }
                    let bytes = &batch.payload[start..offset];
                    let slot = self.slot_key.make_slot(segment.number, offset_in_file, bytes);
                    self.memory.replay(change, slot);
                }
            }
        }
    }

    /// Checks a prologue against the earlier segments, if they still exist. Returns the history
    /// digest of the earlier segments.
    fn check_prologue(
        &mut self,
        segment: u32,
        prologue: Prologue,
    ) -> Result<HistoryDigest, Damage> {
        match self.end {
            None => self.memory.begin_replay(prologue.meta),
            Some(end) => {
                if prologue != (Prologue { meta: self.memory.meta(), history: end.history }) {
                    return Err(Damage::Discontinuity { segment });
                }
            }
        }
        Ok(prologue.history)
    }
}

/// One segment's bytes.
struct Segment<'a> {
    number: SegmentNumber,
    salt: Salt,
    bytes: &'a [u8],
}

struct Batch {
    number: BatchNumber,
    first: u32,
    end: u32,
    payload: Bytes,
    /// Whether all sectors of the batch were written.
    is_complete: bool,
}

impl Batch {
    fn is_closing(&self) -> bool {
        matches!(decode(&self.payload), Ok(None | Some((Record::MacTag { .. }, _))))
    }
}

impl Segment<'_> {
    fn sectors(&self) -> u32 {
        (self.bytes.len() / SECTOR) as u32
    }

    fn sector(&self, number: u32) -> Result<Option<Written<'_>>, Damage> {
        let start = number as usize * SECTOR;
        match decode_sector(self.salt, number, &self.bytes[start..start + SECTOR]) {
            Sector::Blank => Ok(None),
            Sector::Written(written) => Ok(Some(written)),
            Sector::Damaged => Err(Damage::Sector { segment: self.number.0, sector: number }),
        }
    }

    fn expect_blank(&self, from: u32, end: u32) -> Result<(), Damage> {
        for number in from..end.min(self.sectors()) {
            if self.sector(number)?.is_some() {
                return Err(self.out_of_sequence(number, None));
            }
        }
        Ok(())
    }

    /// Reads the batch at sector `at`, which must follow the batch `after`. `None` if the rest of
    /// the segment is blank.
    fn next_batch(&self, at: u32, after: Option<BatchNumber>) -> Result<Option<Batch>, Damage> {
        let mut found = None;
        for number in at..self.sectors() {
            if let Some(written) = self.sector(number)? {
                found = Some((number, written));
                break;
            }
        }
        // A torn batch may lack its first sectors.
        let Some((number, first_written)) = found else { return Ok(None) };
        let out_of_sequence = || self.out_of_sequence(number, after);
        let expected = match after {
            Some(after) => after.next(),
            None if self.number == SegmentNumber::FIRST => BatchNumber::FIRST,
            // Earlier segments were purged, so any number is possible.
            None => first_written.batch,
        };
        let end = at + first_written.count;
        if first_written.batch != expected
            || number - at != first_written.position
            || end > self.sectors()
        {
            return Err(out_of_sequence());
        }
        let mut payload = Vec::with_capacity(first_written.count as usize * SECTOR);
        let mut is_complete = true;
        for number in at..end {
            let Some(written) = self.sector(number)? else {
                is_complete = false;
                continue;
            };
            let place = (written.batch, written.position, written.count);
            if place != (first_written.batch, number - at, first_written.count) {
                return Err(self.out_of_sequence(number, after));
            }
            payload.extend_from_slice(written.payload);
        }
        Ok(Some(Batch {
            number: first_written.batch,
            first: at,
            end,
            payload: payload.into(),
            is_complete,
        }))
    }

    fn out_of_sequence(&self, sector: u32, after: Option<BatchNumber>) -> Damage {
        let after = after.map_or(0, |after| after.0);
        Damage::OutOfSequence { segment: self.number.0, sector, after }
    }

    fn record_error(&self, batch: &Batch, error: RecordError) -> ReplayError {
        let (segment, batch) = (self.number.0, batch.number.0);
        match error {
            RecordError::Kind(kind) => ReplayError::UnknownKind { batch, kind },
            RecordError::Entry(source) => Damage::EntryRecord { segment, batch, source }.into(),
            RecordError::Checksum | RecordError::Content => {
                Damage::Record { segment, batch }.into()
            }
        }
    }
}
