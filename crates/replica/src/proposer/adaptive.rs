//! Decides how many txns to wait for while no batch is in flight.
//!
//! A client that gets a response usually sends its next request at once. So the next batch waits
//! for as many txns as were outstanding before. The wait ends after twice the latency of the last
//! batch, or after [`ADAPTIVE_WAIT_MAX`].

use std::time::{Duration, Instant};

/// The longest wait.
const ADAPTIVE_WAIT_MAX: Duration = Duration::from_millis(4);

pub(super) struct AdaptiveBatching {
    expected: usize,
    /// The highest number of outstanding txns since the last response.
    peak: usize,
    until: Instant,
}

impl AdaptiveBatching {
    pub(super) fn new(now: Instant) -> Self {
        Self { expected: 0, peak: 0, until: now }
    }

    /// Records the number of txns that are queued or in flight.
    pub(super) fn record_outstanding(&mut self, outstanding: usize) {
        self.peak = self.peak.max(outstanding);
    }

    pub(super) fn record_response(&mut self, sent: Instant, now: Instant) {
        self.expected = std::mem::take(&mut self.peak);
        self.until = now + ADAPTIVE_WAIT_MAX.min(now.saturating_duration_since(sent) * 2);
    }

    /// The end of the wait.
    pub(super) fn due_at(&self) -> Instant {
        self.until
    }

    /// Whether the expected txns have arrived, or the wait is over.
    pub(super) fn is_complete(&self, waiting: usize, now: Instant) -> bool {
        self.expected <= waiting || self.until <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_waits_briefly_for_the_clients_of_the_last_batch() {
        let began = Instant::now();
        let mut adaptive = AdaptiveBatching::new(began);
        assert!(adaptive.is_complete(1, began), "no transaction is expected at first");
        let after = |micros| began + Duration::from_micros(micros);

        adaptive.record_outstanding(3);
        adaptive.record_outstanding(8);
        adaptive.record_outstanding(5);
        adaptive.record_response(began, after(500));
        assert!(!adaptive.is_complete(7, after(500)));
        assert!(adaptive.is_complete(8, after(500)), "all are back");
        assert!(adaptive.is_complete(1, after(1_500)), "twice as long as the batch took");

        adaptive.record_outstanding(1);
        adaptive.record_response(after(2_000), after(90_000));
        assert!(adaptive.is_complete(1, after(90_000)), "a single client never waits");

        adaptive.record_outstanding(9);
        adaptive.record_response(after(2_000), after(90_000));
        assert!(!adaptive.is_complete(8, after(93_000)));
        assert!(adaptive.is_complete(1, after(94_000)), "however long the batch took");
    }
}
