//! The end of the log, and the age of its entries, for the status and for the lag of followers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::memory::MemoryLog;
use crate::types::{Entry, LogId, Vote};

/// Appends within this time share a sample.
const RESOLUTION: Duration = Duration::from_millis(10);
/// At this count, old samples are merged. Less than half of the samples remain.
const SAMPLES_MAX: usize = 4096;
/// A merged sample is wrong by this fraction of its age at most.
const ERROR_DIVISOR: u32 = 32;

/// A view of the log that does not keep the log open.
pub(crate) struct LogTail {
    memory: Arc<Mutex<MemoryLog>>,
    times: Mutex<AppendTimes>,
}

impl LogTail {
    pub(super) fn new(memory: Arc<Mutex<MemoryLog>>) -> Self {
        Self { memory, times: Mutex::new(AppendTimes::new(Instant::now())) }
    }

    pub(super) fn record_append(&self, first: LogId) {
        let mut times = self.times.lock();
        times.record(first.leader_id.term, first.index, Instant::now());
    }

    /// Includes entries that are not durable yet.
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.memory.lock().bounds().last
    }

    /// The end of the durable entries that follow the committed one, and all meet `condition`.
    /// `None` unless `vote` is the durable vote.
    pub(crate) fn durable_while(
        &self,
        vote: Vote,
        condition: impl Fn(&Entry) -> bool,
    ) -> Option<LogId> {
        let memory = self.memory.lock();
        let last = memory.durable_uncommitted().take_while(|entry| condition(entry)).last()?;
        (memory.meta().vote == Some(vote)).then_some(last.log_id)
    }

    /// The age of the first entry after `matched`. A follower without `matched` has not answered
    /// this leader, and lacks at least the entries of the current term.
    pub(crate) fn lag_behind(&self, matched: Option<LogId>) -> Duration {
        if matched >= self.last_log_id() {
            return Duration::ZERO;
        }
        let times = self.times.lock();
        matched.map_or(times.term_began, |matched| times.of(matched.index + 1)).elapsed()
    }
}

/// When this process appended its entries. An entry from before the start counts from the start.
struct AppendTimes {
    /// The first index and the time of each sample, in ascending order. Begins with index 0.
    samples: Vec<(u64, Instant)>,
    term: u64,
    term_began: Instant,
}

impl AppendTimes {
    fn new(now: Instant) -> Self {
        Self { samples: vec![(0, now)], term: 0, term_began: now }
    }

    fn record(&mut self, term: u64, first_index: u64, now: Instant) {
        if term != self.term {
            (self.term, self.term_began) = (term, now);
        }
        // The log may have been truncated.
        while self.samples.last().is_some_and(|(index, _)| *index >= first_index) {
            self.samples.pop();
        }
        if self.samples.last().is_none_or(|(_, at)| now >= *at + RESOLUTION) {
            self.samples.push((first_index, now));
        }
        if self.samples.len() >= SAMPLES_MAX {
            self.merge_old_samples(now);
        }
    }

    fn merge_old_samples(&mut self, now: Instant) {
        let mut kept = vec![self.samples[0]];
        for pair in self.samples[1..].windows(2) {
            let (previous_at, next_at) = (kept[kept.len() - 1].1, pair[1].1);
            if next_at - previous_at > (now - next_at) / ERROR_DIVISOR {
                kept.push(pair[0]);
            }
        }
        kept.extend(self.samples.last());
        self.samples = kept;
    }

    /// Never later than the real time of the append.
    fn of(&self, index: u64) -> Instant {
        let after = self.samples.partition_point(|(first, _)| *first <= index);
        self.samples[after.saturating_sub(1)].1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_replaced_entry_gets_a_new_time() {
        let start = Instant::now();
        let mut times = AppendTimes::new(start);
        for (term, index, ms) in [(1, 5, 100), (1, 6, 105), (1, 8, 200), (1, 9, 300), (2, 8, 400)] {
            times.record(term, index, start + MS * ms);
        }
        let found = [4, 5, 7, 8, 9].map(|index| (times.of(index) - start).as_millis());
        assert_eq!(found, [0, 100, 100, 400, 400]);
        assert_eq!(times.term_began, start + MS * 400);
    }

    #[test]
    fn an_hour_of_appends_stays_small_and_overstates_an_age_by_a_few_percent() {
        let (start, count) = (Instant::now(), 500_000);
        let at = |index| start + MS * 7 * index;
        let mut times = AppendTimes::new(start);
        (1..=count).for_each(|index| times.record(1, index.into(), at(index)));
        assert!(times.samples.len() < SAMPLES_MAX);
        for index in (1..=count).step_by(97) {
            let (age, found) = (at(count) - at(index), at(count) - times.of(index.into()));
            assert!(age <= found && found <= age + age / ERROR_DIVISOR + RESOLUTION, "{index}");
        }
    }
}
