//! Writes the log to the disk: fills one segment after another, with one sync per batch.
//!
//! [`Journal::add`] collects changes, and [`Journal::commit`] makes them durable together. The
//! journal knows nothing about queues, callbacks or readers. See
//! docs/decisions/0007-a-raft-log-of-our-own.md for the design.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use conclave_crypto::Key;
use conclave_planted_bugs::Bug;

use super::allocator::Supply;
use super::dir::{Folder, SegmentFile};
use super::error::Damage;
use super::format::history::{Ending, History};
use super::format::ids::{Owner, SegmentNumber};
use super::format::record::{
    Change, Head, Opening, SMALL_FRAME_MAX, TAG_FRAME, encode_change, encode_opening, encode_tag,
    framed_len,
};
use super::format::sector::{
    BatchNumber, PAYLOAD, SECTOR, Salt, file_offset, page_from, seal, sectors_for,
};
use super::format::segment::{FIRST_SECTOR, Header};
use super::memory::{Memory, Slot};
use super::new_segment::{FILL_BYTES_MAX, make};
use super::read::Files;
use super::replay::{Extent, Fault, open};
use crate::disk::log_tag;

/// Limits the payload of a batch, and thus the duration of a sync. A single entry may be larger.
const BATCH_BYTES_MAX: usize = 2 << 20;

/// The writing end of a log.
pub(super) struct Journal {
    owner: Owner,
    files: Arc<Files>,
    supply: Arc<Supply>,
    /// Oldest first. The last segment is being written.
    extents: VecDeque<Extent>,
    active: Active,
    next_batch: BatchNumber,
    history: History,
    batch_bytes_max: usize,
    /// The metadata on the disk.
    durable: Head,
    /// The metadata including the uncommitted changes.
    head: Head,
    /// Records added since the last commit.
    payload: Vec<u8>,
    /// The entries in `payload`: index, offset and length.
    marks: Vec<(u64, usize, usize)>,
    /// Durable entries that wait for [`Journal::take_placed`].
    placed: Vec<(u64, Slot)>,
    /// A reused buffer.
    sealed: Vec<u8>,
    opening: Vec<u8>,
}

struct Active {
    number: SegmentNumber,
    file: Arc<dyn SegmentFile>,
    salt: Salt,
    next_sector: u32,
    sectors: u32,
}

/// The largest record that fits into a segment of `segment_bytes`.
pub(super) fn record_bytes_max(segment_bytes: u32) -> usize {
    let sectors = segment_bytes as usize / SECTOR - FIRST_SECTOR as usize;
    sectors * PAYLOAD - SMALL_FRAME_MAX - TAG_FRAME
}

/// Creates the first segment of a new log.
pub(super) fn create(folder: &dyn Folder, owner: Owner, segment_bytes: u32) -> io::Result<()> {
    let header = Header { owner, number: SegmentNumber::FIRST, bytes: segment_bytes };
    let (mut opening, mut sealed) = (Vec::new(), Vec::new());
    encode_opening(&Opening { head: Head::default(), history: History::default() }, &mut opening);
    seal(header.salt(), FIRST_SECTOR, BatchNumber::FIRST, [&opening, &[]], &mut sealed);
    make(folder, header, &sealed, &|| FILL_BYTES_MAX).map(drop)
}

impl Journal {
    /// Opens and checks an existing log, and replays the records into `memory`. The caller must
    /// authenticate the log with the returned [`LogEnd`].
    pub(super) fn open(
        folder: Arc<dyn Folder>,
        owner: Owner,
        segment_bytes: u32,
        memory: &mut Memory,
    ) -> Result<(Self, Ending), Fault> {
        let found = open(&*folder, owner, memory)?;
        let last = found.files.last_key_value();
        let (number, file) = last
            .map(|(number, file)| (*number, file.clone()))
            .ok_or(Fault::Damage(Damage::NoSegment))?;
        let after = found.ready.back().map_or(number, |(number, _)| *number).next();
        let supply = Supply::start(folder, owner, segment_bytes, found.ready, after)?;
        let active = Active {
            number,
            file,
            salt: Salt::of(&owner, number),
            next_sector: found.next_sector,
            sectors: found.sectors,
        };
        let head = memory.head();
        let ending =
            Ending { history: found.history, tag: found.tag, is_blank: head == Head::default() };
        let journal = Self {
            owner,
            files: Arc::new(Files::new(owner, found.files)),
            supply: Arc::new(supply),
            extents: found.extents,
            active,
            next_batch: found.next_batch,
            history: found.history,
            batch_bytes_max: BATCH_BYTES_MAX.min(record_bytes_max(segment_bytes)),
            durable: head,
            head,
            payload: Vec::new(),
            marks: Vec::new(),
            placed: Vec::new(),
            sealed: Vec::new(),
            opening: Vec::new(),
        };
        Ok((journal, ending))
    }

    pub(super) fn files(&self) -> Arc<Files> {
        self.files.clone()
    }

    pub(super) fn supply(&self) -> Arc<Supply> {
        self.supply.clone()
    }

    /// The state on disk.
    pub(super) fn durable(&self) -> Head {
        self.durable
    }

    /// Adds a change to the next batch. If the change does not fit, the earlier changes are
    /// committed first. After an error, nothing more may be written.
    pub(super) fn add(&mut self, change: &Change, key: Option<&Key>) -> io::Result<()> {
        let expected = match change {
            Change::Append(entry) => framed_len(entry),
            _ => SMALL_FRAME_MAX,
        };
        if !self.payload.is_empty() && self.payload.len() + expected > self.batch_bytes_max {
            self.commit(key)?;
        }
        let start = self.payload.len();
        match change {
            Change::Vote(_) if Bug::VoteNotSaved.is_active() => self.durable.apply(change),
            _ => encode_change(change, &mut self.payload),
        }
        if let Change::Append(entry) = change {
            self.marks.push((entry.log_id.index, start, self.payload.len() - start));
        }
        self.head.apply(change);
        Ok(())
    }

    /// Makes all added changes durable, waiting if the disk is full. With a key, the batch ends
    /// with a MAC. After an error, nothing more may be written.
    pub(super) fn commit(&mut self, key: Option<&Key>) -> io::Result<()> {
        if self.payload.is_empty() {
            return Ok(());
        }
        self.opening.clear();
        let sectors = sectors_for(self.payload.len() + TAG_FRAME);
        if self.active.next_sector as usize + sectors > self.active.sectors as usize {
            self.roll()?;
        }
        self.history = self.history.with(self.next_batch, [&self.opening, &self.payload]);
        if let Some(key) = key {
            encode_tag(&log_tag(key, &self.history.0), &mut self.payload);
        }
        let active = &mut self.active;
        let first = active.next_sector;
        let parts = [&self.opening[..], &self.payload[..]];
        seal(active.salt, first, self.next_batch, parts, &mut self.sealed);
        match active.file.write_at(u64::from(first) * SECTOR as u64, &self.sealed) {
            Err(_) if Bug::FsyncErrorIgnored.is_active() => {}
            written => written?,
        }

        active.next_sector = page_from(first + (self.sealed.len() / SECTOR) as u32);
        self.next_batch = self.next_batch.next();
        self.durable = self.head;
        let extent = self.extents.back_mut();
        let highest = self.marks.iter().map(|(index, ..)| *index).max();
        if let Some(extent) = extent {
            extent.last_index = extent.last_index.max(highest);
        }
        for (index, start, bytes) in self.marks.drain(..) {
            let offset = file_offset(first, self.opening.len() + start);
            let slot = Slot::new(active.number, offset, &self.payload[start..start + bytes]);
            self.placed.push((index, slot));
        }
        self.payload.clear();
        self.shrink();
        self.drop_waste();
        Ok(())
    }

    /// The positions of the entries that became durable since the last call.
    pub(super) fn take_placed(&mut self) -> std::vec::Drain<'_, (u64, Slot)> {
        self.placed.drain(..)
    }

    /// Switches to the next segment, and prepares its prologue.
    fn roll(&mut self) -> io::Result<()> {
        let (number, file) = self.supply.take()?;
        let sectors = (file.len()? / SECTOR as u64) as u32;
        let salt = Salt::of(&self.owner, number);
        self.files.insert(number, file.clone());
        self.extents.push_back(Extent { segment: number, last_index: None });
        self.active = Active { number, file, salt, next_sector: FIRST_SECTOR, sectors };
        let opening = Opening { head: self.durable, history: self.history };
        encode_opening(&opening, &mut self.opening);
        Ok(())
    }

    /// Discards the oldest segments whose entries are all durably purged. The prologues of later
    /// segments repeat the other information.
    fn drop_waste(&mut self) {
        let Some(purged) = self.durable.bounds.purged else { return };
        while self.extents.len() > 1
            && let Some(oldest) = self.extents.front()
            && oldest.last_index.is_none_or(|last| last <= purged.index)
        {
            self.files.remove(oldest.segment);
            self.supply.discard(oldest.segment);
            self.extents.pop_front();
        }
    }

    /// Releases the memory of an unusually large batch.
    fn shrink(&mut self) {
        const KEEP_BYTES: usize = 256 << 10;
        self.payload.shrink_to(KEEP_BYTES);
        self.sealed.shrink_to(KEEP_BYTES);
    }
}
