//! Reads entries from the disk, and compares each record with its tag in memory.
//!
//! `LogStore` reads here when an entry has left the cache. An entry is one *record* in a file of
//! the log (a *segment*), and its `Slot` in memory has the record's place and tag. The tag
//! detects an attacker who changes the file while the node runs; a checksum would not.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;

use super::dir::SegmentFile;
use super::error::Damage;
use super::format::ids::{LogOwner, SegmentNumber};
use super::format::record::decode_entry_record;
use super::format::sector::{SECTOR, Salt, extract_payload, span};
use super::slot::{Slot, SlotKey};
use crate::types::Entry;

/// The size limit of one read call. A single entry may be larger.
const CALL_BYTES_MAX: u32 = 1 << 20;
/// Up to this size, reading a gap between two entries is cheaper than skipping the gap.
const GAP_BYTES_MAX: u32 = 16 << 10;

/// The open segment files, shared with the readers.
#[derive(Debug)]
pub(super) struct OpenFiles {
    owner: LogOwner,
    slot_key: SlotKey,
    open: RwLock<BTreeMap<SegmentNumber, Arc<dyn SegmentFile>>>,
}

impl OpenFiles {
    pub(super) fn new(
        owner: LogOwner,
        slot_key: SlotKey,
        open: BTreeMap<SegmentNumber, Arc<dyn SegmentFile>>,
    ) -> Self {
        Self { owner, slot_key, open: RwLock::new(open) }
    }

    pub(super) fn slot_key(&self) -> &SlotKey {
        &self.slot_key
    }

    pub(super) fn insert(&self, number: SegmentNumber, file: Arc<dyn SegmentFile>) {
        self.open.write().insert(number, file);
    }

    /// The segment that is being written.
    pub(super) fn newest(&self) -> SegmentNumber {
        *self.open.read().keys().next_back().expect("the active segment is never removed")
    }

    pub(super) fn remove(&self, number: SegmentNumber) {
        self.open.write().remove(&number);
    }

    /// Reads the entries in `slots`, beginning with index `start`. Fails if any entry is damaged.
    pub(super) fn read(&self, start: u64, slots: &[Slot]) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::with_capacity(slots.len());
        let mut bytes = Vec::new();
        let mut rest = slots;
        while !rest.is_empty() {
            let (run, after) = rest.split_at(run_len(rest));
            rest = after;
            let index = start + entries.len() as u64;
            self.read_run(index, run, &mut bytes, &mut entries)?;
        }
        Ok(entries)
    }

    fn read_run(
        &self,
        start: u64,
        run: &[Slot],
        bytes: &mut Vec<u8>,
        entries: &mut Vec<Entry>,
    ) -> io::Result<()> {
        let (Some(first_slot), Some(last_slot)) = (run.first(), run.last()) else { return Ok(()) };
        let segment = first_slot.segment;
        let file = {
            let open = self.open.read();
            open.get(&segment).cloned()
        };
        let file = file.ok_or_else(|| damaged(Damage::MissingSegment { segment: segment.0 }))?;
        let (first, _) = slot_span(first_slot);
        let (_, end) = slot_span(last_slot);
        bytes.resize((end - first) as usize * SECTOR, 0);
        file.read_at(u64::from(first) * SECTOR as u64, bytes)?;
        let salt = Salt::of(&self.owner, segment);
        for (index, slot) in (start..).zip(run) {
            let record =
                extract_payload(salt, bytes, first, slot.offset.into(), slot.bytes as usize);
            let record = record.ok_or_else(|| damaged(Damage::Checksum { index }))?;
            if !self.slot_key.is_unchanged(slot, &record) {
                return Err(damaged(Damage::Changed { index }));
            }
            entries.push(decode_entry_record(index, Bytes::from(record)).map_err(damaged)?);
        }
        Ok(())
    }
}

/// The number of leading slots that one system call can read.
fn run_len(slots: &[Slot]) -> usize {
    let joins = |pair: &[Slot]| {
        let (_, end) = slot_span(&pair[0]);
        let end = end * SECTOR as u32;
        pair[0].segment == pair[1].segment
            && pair[0].offset < pair[1].offset
            && pair[1].offset <= end.saturating_add(GAP_BYTES_MAX)
            && pair[1].offset + pair[1].bytes - slots[0].offset <= CALL_BYTES_MAX
    };
    1 + slots.windows(2).take_while(|pair| joins(pair)).count()
}

fn slot_span(slot: &Slot) -> (u32, u32) {
    span(slot.offset.into(), slot.bytes as usize)
}

fn damaged(damage: Damage) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the Raft log is damaged: {damage}"))
}
