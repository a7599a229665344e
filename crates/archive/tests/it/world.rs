//! The log, the records and the places, and what has really happened to them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use conclave_archive::keep::Cursor;
use conclave_audit::archive::HOUR_MS;
use conclave_audit::export::DecryptedEntry;
use conclave_audit::{ChainFields, Head, commitment, encode_entry, new_entry};
use conclave_proto::audit::{AuditCursor, Entry, Outcome};
use conclave_store::AuditStart;
use parking_lot::Mutex;

pub(crate) const DOMAIN: [u8; 16] = [1; 16];
pub(crate) const DAY_MS: u64 = 24 * HOUR_MS;
/// The age in the bucket's lifecycle rule.
pub(crate) const RULE_DAYS: u32 = 40;
pub(crate) const SEGMENT_ENTRIES: u64 = 4;
/// The place of the archive. The others are the nodes' bare mount points.
pub(crate) const ARCHIVE: usize = 0;

pub(crate) type Shared = Arc<Mutex<World>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Warm,
    Cold,
    Hidden,
    Linked,
    Unpacked,
}

#[derive(Clone)]
pub(crate) struct Object {
    pub(crate) content: Vec<u8>,
    pub(crate) state: State,
    pub(crate) is_intact: bool,
    pub(crate) written_ms: u64,
}

#[derive(Clone)]
pub(crate) struct World {
    random: u64,
    pub(crate) now_ms: u64,
    /// Counts the steps of the search.
    pub(crate) step: u64,
    pub(crate) voters: usize,
    pub(crate) stated_days: Option<u32>,
    pub(crate) log: Vec<DecryptedEntry>,
    /// The chain before each entry, and after the last.
    pub(crate) heads: Vec<Head>,
    pub(crate) record: AuditCursor,
    pub(crate) start: AuditStart,
    pub(crate) places: Vec<BTreeMap<String, Object>>,
    /// The place that each node reaches under its location.
    pub(crate) mounts: Vec<usize>,
    /// One in so many requests fails. 0: none.
    pub(crate) failure_odds: usize,
    pub(crate) truth: Truth,
}

/// What no node knows.
#[derive(Clone, Default)]
pub(crate) struct Truth {
    /// The step at which somebody else has last touched each file.
    pub(crate) touched: BTreeMap<String, u64>,
    /// The step at which the rule has removed each file.
    pub(crate) expired: BTreeMap<String, u64>,
    /// Whether anybody has spoilt or removed a file. The rule and cold storage do not count.
    pub(crate) is_harmed: bool,
    pub(crate) is_summary_touched: bool,
    pub(crate) by_hand: Vec<Range<u64>>,
    /// The furthest that the cursor has come.
    pub(crate) archived_end: u64,
    /// The kinds of events, for the coverage.
    pub(crate) reached: BTreeSet<String>,
    pub(crate) trace: Vec<String>,
}

impl World {
    pub(crate) fn new(seed: u64, voters: usize, stated_days: Option<u32>) -> Self {
        let head = Head::genesis(&DOMAIN);
        Self {
            random: seed,
            now_ms: 1_000 * DAY_MS,
            step: 0,
            voters,
            stated_days,
            log: Vec::new(),
            heads: vec![head.clone()],
            record: AuditCursor::default(),
            start: AuditStart { segment: 1, head },
            places: vec![BTreeMap::new(); voters + 1],
            mounts: vec![ARCHIVE; voters],
            failure_odds: 0,
            truth: Truth::default(),
        }
    }

    /// A number below `count`, from SplitMix64.
    pub(crate) fn pick(&mut self, count: usize) -> usize {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ self.random >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ mixed >> 31) % count as u64) as usize
    }

    pub(crate) fn note(&mut self, kind: impl Into<String>, detail: &str) {
        let kind = kind.into();
        self.truth.trace.push(format!("{}: {kind} {}", self.step, &detail[..detail.len().min(90)]));
        self.truth.reached.insert(kind);
    }

    pub(crate) fn cursor(&self) -> Cursor {
        Cursor::parse(self.record.clone(), self.start.clone()).unwrap()
    }

    pub(crate) fn add_entries(&mut self, count: usize) {
        for _ in 0..count {
            let mut head = self.heads.last().unwrap().clone();
            let (index, time_ms, salt) = (head.size, self.now_ms, [2; 32]);
            let action = "Decrypt".into();
            let entry =
                Entry { time_ms, action, outcome: Outcome::Success.into(), ..Entry::default() };
            let entry = new_entry(entry).unwrap();
            let data = ChainFields {
                time_ms,
                session: 1,
                sequence: index,
                log_index: index,
                position: 0,
                key: 1,
                commitment: commitment(&salt, &encode_entry(&entry)),
                ciphertext_sha256: [3; 32],
            };
            self.log.push(DecryptedEntry { index, hash: head.append(&data), data, entry, salt });
            self.heads.push(head);
        }
    }

    /// The first index of the newest segment.
    pub(crate) fn newest_segment(&self) -> u64 {
        (self.log.len() as u64 - 1) / SEGMENT_ENTRIES * SEGMENT_ENTRIES
    }

    pub(crate) fn start_at(&self, first: u64) -> AuditStart {
        AuditStart {
            segment: first / SEGMENT_ENTRIES + 1,
            head: self.heads[first as usize].clone(),
        }
    }

    /// Whether the operators have said that the entry may be gone by now.
    pub(crate) fn is_past_stated_age(&self, index: u64) -> bool {
        let age_ms = self.now_ms - self.log[index as usize].data.time_ms;
        self.stated_days.is_some_and(|days| age_ms >= u64::from(days) * DAY_MS)
    }
}
