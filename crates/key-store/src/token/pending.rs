//! The requests that a store process has not answered, and the rule that tells a hang from a queue.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// `T` is what waits for each reply.
pub(super) struct Pending<T> {
    entries: BTreeMap<u64, Entry<T>>,
    next_id: u64,
    replies: u64,
    /// The last reply, or the first request after an idle time.
    last_progress: Instant,
    /// More replies than a queue of the full length can explain.
    overtakers_max: u64,
}

struct Entry<T> {
    waiter: T,
    sent: Instant,
    replies_before: u64,
    patience: Duration,
}

impl<T> Pending<T> {
    /// At most `window` requests are unanswered at once.
    pub(super) fn new(window: usize, now: Instant) -> Self {
        Self {
            entries: BTreeMap::new(),
            next_id: 0,
            replies: 0,
            last_progress: now,
            overtakers_max: 4 * window as u64,
        }
    }

    /// Adds a request that may need `patience` in the token. Returns its id.
    pub(super) fn add(&mut self, waiter: T, patience: Duration, now: Instant) -> u64 {
        if self.entries.is_empty() {
            self.last_progress = now;
        }
        self.next_id += 1;
        let entry = Entry { waiter, sent: now, replies_before: self.replies, patience };
        self.entries.insert(self.next_id, entry);
        self.next_id
    }

    pub(super) fn answer(&mut self, id: u64, now: Instant) -> Option<T> {
        let entry = self.entries.remove(&id)?;
        self.replies += 1;
        self.last_progress = now;
        Some(entry.waiter)
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }

    /// The age of a hanging call. A slow token still makes progress, and roughly in order. So a call
    /// hangs only if the token is silent, or has answered many later calls.
    pub(super) fn find_hang(&self, now: Instant) -> Option<Duration> {
        let patience = self.entries.values().map(|entry| entry.patience).max()?;
        let oldest = self.entries.values().next()?;
        let age = now - oldest.sent;
        let is_silent = now - self.last_progress >= patience;
        let is_overtaken = self.replies - oldest.replies_before > self.overtakers_max;
        (is_silent || (is_overtaken && age >= patience)).then_some(age)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const PATIENCE: Duration = Duration::from_secs(5);

    #[test]
    fn a_long_queue_at_a_slow_token_is_no_hang_but_silence_is() {
        let mut now = Instant::now();
        let mut pending = Pending::new(32, now);
        now += 600 * SECOND;
        let ids: Vec<_> = (0..32).map(|_| pending.add((), PATIENCE, now)).collect();
        for id in &ids[..31] {
            now += 4 * SECOND;
            assert_eq!(pending.find_hang(now), None);
            pending.answer(*id, now).unwrap();
        }
        assert_eq!(pending.find_hang(now + PATIENCE), Some(129 * SECOND));
        pending.answer(ids[31], now).unwrap();
        assert_eq!(pending.find_hang(now + PATIENCE), None);
    }

    #[test]
    fn one_stuck_call_is_a_hang_while_others_succeed() {
        let began = Instant::now();
        let mut pending = Pending::new(4, began);
        pending.add((), PATIENCE, began);
        for _ in 0..100 {
            let id = pending.add((), PATIENCE, began);
            pending.answer(id, began + 4 * SECOND).unwrap();
        }
        assert_eq!(pending.find_hang(began + 4 * SECOND), None);
        assert_eq!(pending.find_hang(began + PATIENCE), Some(PATIENCE));
    }
}
