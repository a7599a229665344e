//! Writes the log to the disk: fills one segment after another, with one sync per batch.
//!
//! A *segment* is a preallocated file. The writer thread calls [`Journal::add`] to encode each
//! change as a *record*, and [`Journal::commit`] to write the collected records as one durable
//! *batch*. A commit is local, and is not a Raft commit.
//!
//! The first batch of a segment begins with a *prologue*, which repeats the vote, the bounds of the
//! log and the *history digest*, so that older segments can be removed. The history digest is a
//! hash chain over all batches. Each batch ends with a MAC of this digest, so the last MAC
//! authenticates the whole log.
//!
//! A full segment ends with a *closing batch*, which has no changes, and says that the log continues
//! in the next segment. So a log that has lost its newest files does not look complete.
//!
//! The journal knows nothing about queues, callbacks or readers. See
//! docs/design/storage.md for the design.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use conclave_crypto::Key;
use conclave_planted_bugs::Bug;

use super::allocator::SegmentAllocator;
use super::dir::{LogDir, SegmentFile};
use super::error::Damage;
use super::format::history::{BatchHash, HistoryDigest, LogEnd};
use super::format::ids::{LogOwner, SegmentNumber};
use super::format::record::{
    LogChange, LogMeta, Prologue, SMALL_FRAME_MAX, TAG_FRAME, encode_change, encode_prologue,
    encode_tag, framed_len,
};
use super::format::sector::{
    BatchNumber, PAGE_SECTORS, PAYLOAD, SECTOR, Salt, encode_sectors, file_offset,
    round_up_to_page, sectors_for,
};
use super::format::segment::{FIRST_BATCH_SECTOR, Header};
use super::memory::MemoryLog;
use super::new_segment::{FILL_BYTES_MAX, create_segment};
use super::read::OpenFiles;
use super::replay::{ReplayError, UsedSegment, replay_log};
use super::slot::{Slot, SlotKey};
use crate::disk::log_mac;

/// Limits the payload of a batch, and thus the duration of a sync. A single entry may be larger.
const BATCH_BYTES_MAX: usize = 2 << 20;

/// The space that each segment reserves for its closing batch.
const CLOSING_SECTORS: u32 = PAGE_SECTORS;

/// The writing end of a log.
pub(super) struct Journal {
    owner: LogOwner,
    files: Arc<OpenFiles>,
    allocator: Arc<SegmentAllocator>,
    /// Oldest first. The last segment is being written.
    used_segments: VecDeque<UsedSegment>,
    active: ActiveSegment,
    next_batch: BatchNumber,
    history: HistoryDigest,
    batch_bytes_max: usize,
    /// The metadata on the disk.
    durable: LogMeta,
    /// The metadata including the uncommitted changes.
    meta: LogMeta,
    /// Records added since the last commit.
    payload: Vec<u8>,
    /// The fastest hash that `payload` allows.
    hash: BatchHash,
    /// The entries in `payload`: index, offset and length.
    marks: Vec<(u64, usize, usize)>,
    /// Durable entries that wait for [`Journal::take_placed`].
    placed: Vec<(u64, Slot)>,
    /// Whether the next batch should begin a segment.
    wants_roll: bool,
    /// A reused buffer.
    sector_buffer: Vec<u8>,
}

struct ActiveSegment {
    number: SegmentNumber,
    file: Arc<dyn SegmentFile>,
    salt: Salt,
    next_sector: u32,
    sectors: u32,
}

/// The largest record that fits into a segment of `segment_bytes`.
pub(super) fn record_bytes_max(segment_bytes: u32) -> usize {
    let sectors = segment_bytes as usize / SECTOR - (FIRST_BATCH_SECTOR + CLOSING_SECTORS) as usize;
    sectors * PAYLOAD - SMALL_FRAME_MAX - TAG_FRAME
}

/// Creates the first segment of a new log.
pub(super) fn create_first_segment(
    dir: &dyn LogDir,
    owner: LogOwner,
    segment_bytes: u32,
) -> io::Result<()> {
    let header = Header { owner, number: SegmentNumber::FIRST, bytes: segment_bytes };
    let (mut prologue, mut sector_buffer) = (Vec::new(), Vec::new());
    encode_prologue(
        &Prologue { meta: LogMeta::default(), history: HistoryDigest::default() },
        &mut prologue,
    );
    encode_sectors(
        header.salt(),
        FIRST_BATCH_SECTOR,
        BatchNumber::FIRST,
        [&prologue, &[]],
        &mut sector_buffer,
    );
    create_segment(dir, header, &sector_buffer, &|| FILL_BYTES_MAX).map(drop)
}

impl Journal {
    /// Opens and checks an existing log, and replays the records into `memory`. The caller must
    /// authenticate the log with the returned [`LogEnd`].
    pub(super) fn open(
        dir: Arc<dyn LogDir>,
        owner: LogOwner,
        segment_bytes: u32,
        memory: &mut MemoryLog,
    ) -> Result<(Self, LogEnd), ReplayError> {
        let slot_key = SlotKey::generate();
        let replayed = replay_log(&*dir, owner, &slot_key, memory)?;
        let last = replayed.files.last_key_value();
        let (number, file) = last
            .map(|(number, file)| (*number, file.clone()))
            .ok_or(ReplayError::Damage(Damage::NoSegment))?;
        let after = replayed.ready.back().map_or(number, |(number, _)| *number).next();
        let allocator = SegmentAllocator::start(dir, owner, segment_bytes, replayed.ready, after)?;
        let active = ActiveSegment {
            number,
            file,
            salt: Salt::of(&owner, number),
            next_sector: replayed.next_sector,
            sectors: replayed.sectors,
        };
        let meta = memory.meta();
        let log_end = LogEnd {
            history: replayed.history,
            tag: replayed.tag,
            is_blank: meta == LogMeta::default(),
        };
        let journal = Self {
            owner,
            files: Arc::new(OpenFiles::new(owner, slot_key, replayed.files)),
            allocator: Arc::new(allocator),
            used_segments: replayed.used_segments,
            active,
            next_batch: replayed.next_batch,
            history: replayed.history,
            batch_bytes_max: BATCH_BYTES_MAX.min(record_bytes_max(segment_bytes)),
            durable: meta,
            meta,
            payload: Vec::new(),
            hash: BatchHash::default(),
            marks: Vec::new(),
            placed: Vec::new(),
            wants_roll: false,
            sector_buffer: Vec::new(),
        };
        Ok((journal, log_end))
    }

    pub(super) fn files(&self) -> Arc<OpenFiles> {
        self.files.clone()
    }

    pub(super) fn allocator(&self) -> Arc<SegmentAllocator> {
        self.allocator.clone()
    }

    /// The state on disk.
    pub(super) fn durable(&self) -> LogMeta {
        self.durable
    }

    /// Adds a change to the next batch. If the change does not fit, the earlier changes are
    /// committed first. After an error, nothing more may be written.
    pub(super) fn add(&mut self, change: &LogChange, key: Option<&Key>) -> io::Result<()> {
        let expected = match change {
            LogChange::Append(entry) => framed_len(entry),
            _ => SMALL_FRAME_MAX,
        };
        if !self.payload.is_empty() && self.payload.len() + expected > self.batch_bytes_max {
            self.commit(key)?;
        }
        let start = self.payload.len();
        match change {
            LogChange::Vote(_) if Bug::VoteNotSaved.is_active() => self.durable.apply(change),
            _ => encode_change(change, &mut self.payload),
        }
        if let LogChange::Append(entry) = change {
            self.marks.push((entry.log_id.index, start, self.payload.len() - start));
            self.hash = self.hash.max(BatchHash::allowed_by(entry));
        }
        self.meta.apply(change);
        Ok(())
    }

    /// Makes all added changes durable, waiting if the disk is full. With a key, the batch ends
    /// with a MAC. After an error, nothing more may be written.
    pub(super) fn commit(&mut self, key: Option<&Key>) -> io::Result<()> {
        if self.payload.is_empty() {
            return Ok(());
        }
        let mut payload = std::mem::take(&mut self.payload);
        let sectors = sectors_for(payload.len() + TAG_FRAME) as u32;
        let mut prologue = Vec::new();
        let is_full = self.active.next_sector + sectors + CLOSING_SECTORS > self.active.sectors;
        let is_requested =
            std::mem::take(&mut self.wants_roll) && (is_full || self.allocator.has_blank());
        if is_requested {
            // Truncated entries with high indexes must not keep their segments.
            let last_index = self.durable.bounds.last.map(|last| last.index);
            for used in &mut self.used_segments {
                used.last_index = used.last_index.min(last_index);
            }
        }
        if is_full || is_requested {
            self.roll(key)?;
            encode_prologue(&Prologue { meta: self.durable, history: self.history }, &mut prologue);
        }
        let first = self.active.next_sector;
        let hash = std::mem::take(&mut self.hash);
        self.write_batch(&prologue, &mut payload, hash, key)?;

        self.durable = self.meta;
        let used_segment = self.used_segments.back_mut();
        let highest = self.marks.iter().map(|(index, ..)| *index).max();
        if let Some(used_segment) = used_segment {
            used_segment.last_index = used_segment.last_index.max(highest);
        }
        for (index, start, bytes) in self.marks.drain(..) {
            let offset = file_offset(first, prologue.len() + start);
            let record = &payload[start..start + bytes];
            let slot = self.files.slot_key().make_slot(self.active.number, offset, record);
            self.placed.push((index, slot));
        }
        payload.clear();
        self.payload = payload;
        self.shrink();
        self.discard_purged_segments();
        Ok(())
    }

    /// Lets the next batch begin a segment, unless it would have to wait for one.
    pub(super) fn request_roll(&mut self) {
        self.wants_roll = true;
    }

    /// The positions of the entries that became durable since the last call.
    pub(super) fn take_placed(&mut self) -> std::vec::Drain<'_, (u64, Slot)> {
        self.placed.drain(..)
    }

    /// Durably writes one batch to the active segment. With a key, appends the MAC to `records`.
    fn write_batch(
        &mut self,
        prologue: &[u8],
        records: &mut Vec<u8>,
        hash: BatchHash,
        key: Option<&Key>,
    ) -> io::Result<()> {
        // Only the MAC's record can name another hash than the default.
        let hash = if key.is_some() { hash } else { BatchHash::default() };
        self.history = self.history.with_batch(self.next_batch, [prologue, records], hash);
        match key {
            Some(key) => encode_tag(&log_mac(key, &self.history.0), hash, records),
            // A byte of padding gives a closing batch its sector.
            None => records.push(0),
        }
        let active = &mut self.active;
        let first = active.next_sector;
        let parts = [prologue, records];
        encode_sectors(active.salt, first, self.next_batch, parts, &mut self.sector_buffer);
        match active.file.write_at(u64::from(first) * SECTOR as u64, &self.sector_buffer) {
            Err(_) if Bug::FsyncErrorIgnored.is_active() => {}
            written => written?,
        }
        active.next_sector = round_up_to_page(first + (self.sector_buffer.len() / SECTOR) as u32);
        self.next_batch = self.next_batch.next();
        Ok(())
    }

    /// Closes the active segment, and switches to the next segment.
    fn roll(&mut self, key: Option<&Key>) -> io::Result<()> {
        // The next segment must exist before the closing batch refers to it.
        let (number, file) = self.allocator.take()?;
        // After a crash in this function, the closing batch may already fill the reserved space.
        if self.active.next_sector < self.active.sectors {
            self.write_batch(&[], &mut Vec::new(), BatchHash::default(), key)?;
        }
        let sectors = (file.len()? / SECTOR as u64) as u32;
        let salt = Salt::of(&self.owner, number);
        self.files.insert(number, file.clone());
        self.used_segments.push_back(UsedSegment { segment: number, last_index: None });
        self.active =
            ActiveSegment { number, file, salt, next_sector: FIRST_BATCH_SECTOR, sectors };
        Ok(())
    }

    /// Discards the oldest segments whose entries are all durably purged. The prologues of later
    /// segments repeat the other information.
    fn discard_purged_segments(&mut self) {
        let Some(purged) = self.durable.bounds.purged else { return };
        while self.used_segments.len() > 1
            && let Some(oldest) = self.used_segments.front()
            && oldest.last_index.is_none_or(|last| last <= purged.index)
        {
            self.files.remove(oldest.segment);
            self.allocator.discard(oldest.segment);
            self.used_segments.pop_front();
        }
    }

    /// Releases the memory of an unusually large batch.
    fn shrink(&mut self) {
        const KEEP_BYTES: usize = 256 << 10;
        self.payload.shrink_to(KEEP_BYTES);
        self.sector_buffer.shrink_to(KEEP_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use bytes::Bytes;
    use conclave_proto::{Feature, store};
    use prost::Message;

    use super::*;
    use crate::log::dir::OsDir;
    use crate::log::format::record::{Record, decode, frame};
    use crate::types::{Command, Entry, Leader, LogId, Payload};

    const OWNER: LogOwner = LogOwner { domain: [7; 16], raft_id: 1 };
    /// Holds a few batches, so that the test passes prologues and closing batches.
    const SEGMENT_BYTES: u32 = 24 << 10;

    fn open(path: &Path) -> (Journal, LogEnd) {
        let dir = Arc::new(OsDir::lock(path).unwrap().unwrap());
        let opened = Journal::open(dir, OWNER, SEGMENT_BYTES, &mut MemoryLog::default());
        opened.ok().unwrap()
    }

    fn close(journal: Journal) {
        journal.allocator.close();
        journal.allocator.stop();
    }

    fn append(index: u64, feature_level: u32) -> LogChange {
        let bytes = store::Command { feature_level, time_ms: index, op: None }.encode_to_vec();
        let command = Some(Command::from_bytes(bytes.into()));
        let log_id = LogId::new(Leader { term: 1, node_id: 1 }, index);
        LogChange::Append(Entry { log_id, payload: Payload { command, membership: None } })
    }

    /// The hash that the last batch names. The batch must fit into one sector.
    fn last_hash(journal: &Journal) -> BatchHash {
        let mut payload = Bytes::copy_from_slice(&journal.sector_buffer[SECTOR - PAYLOAD..]);
        loop {
            match decode(&payload).ok().flatten().unwrap() {
                (Record::MacTag { hash, .. }, _) => return hash,
                (_, len) => payload = payload.slice(len..),
            }
        }
    }

    #[test]
    fn a_record_of_unknown_kind_is_damage_only_if_it_fails_its_checksum() {
        let refusal = |flipped_bits: u8| {
            let dir = tempfile::tempdir().unwrap();
            let lock = || OsDir::lock(dir.path()).unwrap().unwrap();
            create_first_segment(&lock(), OWNER, SEGMENT_BYTES).unwrap();
            let (mut journal, _) = open(dir.path());
            frame(200, &mut journal.payload, |body| body.push(1));
            journal.payload[0] ^= flipped_bits;
            journal.commit(None).unwrap();
            close(journal);
            Journal::open(Arc::new(lock()), OWNER, SEGMENT_BYTES, &mut MemoryLog::default()).err()
        };
        assert!(matches!(refusal(0), Some(ReplayError::UnknownKind { batch: 2, kind: 200 })));
        assert!(matches!(refusal(1), Some(ReplayError::Damage(Damage::Record { batch: 2, .. }))));
    }

    #[test]
    fn only_a_batch_with_a_command_of_the_new_level_uses_blake3_and_a_mixed_log_is_authentic() {
        let (dir, key) = (tempfile::tempdir().unwrap(), Key::from_slice(&[3; 32]).unwrap());
        create_first_segment(&OsDir::lock(dir.path()).unwrap().unwrap(), OWNER, SEGMENT_BYTES)
            .unwrap();
        let new = Feature::Blake3Log.level();
        let batches = [
            (vec![new - 1], BatchHash::Sha256),
            (vec![new - 1, new], BatchHash::Blake3),
            (vec![new], BatchHash::Blake3),
            (vec![new + 1], BatchHash::Blake3),
            (vec![new, 1], BatchHash::Blake3),
            (vec![1], BatchHash::Sha256),
            (vec![new], BatchHash::Blake3),
        ];
        let mut indexes = 1..;
        for (levels, expected) in batches {
            let (mut journal, _) = open(dir.path());
            for (level, index) in levels.iter().zip(&mut indexes) {
                journal.add(&append(index, *level), Some(&key)).unwrap();
            }
            journal.commit(Some(&key)).unwrap();
            assert_eq!(last_hash(&journal), expected, "{levels:?}");
            close(journal);

            let (journal, end) = open(dir.path());
            assert!(end.is_authentic(&key), "{levels:?}");
            close(journal);
        }
        let (journal, _) = open(dir.path());
        assert!(journal.active.number > SegmentNumber::FIRST);
        close(journal);
    }
}
