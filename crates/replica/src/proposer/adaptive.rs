//! Decides how many txns to wait for while no batch is in flight.
//!
//! A client that gets a response usually sends its next request at once. So the next batch waits
//! for as many txns as were outstanding before. The wait ends after twice the latency of the last
//! batch, or after [`ADAPTIVE_WAIT_MAX`].
//!
//! An agent has already waited for the calls that it joins into one message, and sends its next
//! message to another node. So a batch with such calls waits only for the rest of that message.

use std::time::{Duration, Instant};

/// The longest wait.
const ADAPTIVE_WAIT_MAX: Duration = Duration::from_millis(4);

/// How the request of a txn has reached the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// Not as a joined call of an agent.
    Alone,
    /// As a joined call, before further calls of the same message.
    Joined,
    /// As the last call of an agent's message.
    LastJoined,
}

pub(super) struct AdaptiveBatching {
    expected: usize,
    /// The highest number of outstanding txns since the last response.
    peak: usize,
    until: Instant,
    /// The end of the wait, if joined calls are queued.
    joined_until: Option<Instant>,
}

impl AdaptiveBatching {
    pub(super) fn new(now: Instant) -> Self {
        Self { expected: 0, peak: 0, until: now, joined_until: None }
    }

    pub(super) fn record_arrival(&mut self, arrival: Arrival, now: Instant) {
        self.joined_until = match arrival {
            Arrival::Alone => self.joined_until,
            // The last call may be refused without a txn.
            Arrival::Joined => self.joined_until.or(Some(now + ADAPTIVE_WAIT_MAX)),
            Arrival::LastJoined => Some(now),
        };
    }

    /// Records that the queued txns leave, and returns whether joined calls are among them.
    pub(super) fn take_joined(&mut self) -> bool {
        self.joined_until.take().is_some()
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
        self.joined_until.unwrap_or(self.until)
    }

    /// Whether the expected txns have arrived, or the wait is over.
    pub(super) fn is_complete(&self, waiting: usize, now: Instant) -> bool {
        self.due_at() <= now || (self.joined_until.is_none() && self.expected <= waiting)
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

    #[test]
    fn joined_calls_wait_only_for_the_rest_of_their_message() {
        let now = Instant::now();
        for clients in [0, 16] {
            let mut adaptive = AdaptiveBatching::new(now);
            adaptive.record_outstanding(clients);
            adaptive.record_response(now, now + ADAPTIVE_WAIT_MAX);

            adaptive.record_arrival(Arrival::Joined, now);
            assert!(!adaptive.is_complete(1, now));
            assert!(adaptive.is_complete(1, now + ADAPTIVE_WAIT_MAX), "the last call was refused");
            for arrival in [Arrival::LastJoined, Arrival::Alone, Arrival::Joined] {
                adaptive.record_arrival(arrival, now);
                assert!(adaptive.is_complete(4, now), "{arrival:?}");
            }

            assert!(adaptive.take_joined());
            adaptive.record_arrival(Arrival::Alone, now);
            assert_eq!(adaptive.is_complete(1, now), clients == 0);
            assert!(!adaptive.take_joined());
        }
    }
}
