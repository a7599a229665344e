//! When this node last heard its leader, and how long it therefore waits before it stands for
//! election.
//!
//! The configured times are the shortest. A leader that is far away is waited for longer, because its heartbeats come once in a
//! round trip. Nothing here reads a clock.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::types::RaftId;

/// A leader that was silent for this many round trips has missed two heartbeats.
const ROUND_TRIPS: u32 = 3;

/// What was heard of leaders. Shared by whoever hears and whoever waits.
pub(crate) struct Hearing {
    shortest: Duration,
    longest: Duration,
    heard: Mutex<Heard>,
}

struct Heard {
    leader: (u64, RaftId),
    last: Instant,
    /// Whether the leader has sent a message since it last refused a connection.
    is_live: bool,
    /// Smoothed; zero before the first was measured.
    round_trip: Duration,
}

impl Hearing {
    /// `shortest` and `longest`: the configured election times.
    pub(crate) fn new(shortest: Duration, longest: Duration, now: Instant) -> Self {
        let heard = Heard { leader: (0, 0), last: now, is_live: false, round_trip: Duration::ZERO };
        Self { shortest, longest, heard: Mutex::new(heard) }
    }

    /// The leader of that term was heard.
    pub(crate) fn hear(&self, term: u64, leader: RaftId, now: Instant) {
        let mut heard = self.lock();
        if (term, leader) < heard.leader {
            return; // It woke up and does not know yet that it was deposed.
        }
        heard.leader = (term, leader);
        heard.last = now;
        heard.is_live = true;
    }

    /// Records that the leader refuses connections or has stepped down.
    pub(crate) fn record_leader_gone(&self) {
        self.lock().is_live = false;
    }

    /// Whether the leader sent a message within the shortest election timeout. A node with a live leader refuses pre-votes
    /// (Raft dissertation, 4.2.3).
    pub(crate) fn has_live_leader(&self, now: Instant) -> bool {
        let timeout = self.patience(0.0);
        let heard = self.lock();
        heard.is_live && now < heard.last + timeout
    }

    /// A call to the leader and back took that long.
    pub(crate) fn measure(&self, round_trip: Duration) {
        let mut heard = self.lock();
        heard.round_trip = match heard.round_trip {
            Duration::ZERO => round_trip,
            known => (known * 7 + round_trip) / 8,
        };
    }

    /// When a leader was heard last; at first, when this began.
    pub(crate) fn last(&self) -> Instant {
        self.lock().last
    }

    /// Whether any leader was heard since this began.
    pub(crate) fn has_heard(&self) -> bool {
        self.lock().leader != (0, 0)
    }

    /// How long a silence lasts before this node stands for election. `luck`: from 0 to 1, drawn
    /// anew each time, so that two nodes seldom stand at once.
    pub(crate) fn patience(&self, luck: f64) -> Duration {
        let shortest = self.shortest.max(self.lock().round_trip * ROUND_TRIPS);
        let spread = self.longest.saturating_sub(self.shortest);
        shortest + spread.mul_f64(luck.clamp(0.0, 1.0))
    }

    fn lock(&self) -> MutexGuard<'_, Heard> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn hearing(now: Instant) -> Hearing {
        Hearing::new(MS * 500, MS * 1000, now)
    }

    #[test]
    fn a_near_leader_is_waited_for_as_configured() {
        let hearing = hearing(Instant::now());
        hearing.measure(MS);
        assert_eq!(hearing.patience(0.0), MS * 500);
        assert_eq!(hearing.patience(1.0), MS * 1000);
    }

    #[test]
    fn a_distant_leader_is_given_three_round_trips() {
        let hearing = hearing(Instant::now());
        hearing.measure(MS * 300);
        assert_eq!(hearing.patience(0.0), MS * 900);
        assert_eq!(hearing.patience(1.0), MS * 1400);
    }

    #[test]
    fn a_leader_is_live_again_with_its_next_message() {
        let start = Instant::now();
        let hearing = hearing(start);
        assert!(!hearing.has_live_leader(start));
        hearing.hear(1, 7, start);
        assert!(!hearing.has_live_leader(start + MS * 500));
        hearing.record_leader_gone();
        assert!(!hearing.has_live_leader(start));
        hearing.hear(1, 7, start + MS * 900);
        assert!(hearing.has_live_leader(start + MS * 1_000));
    }

    #[test]
    fn a_deposed_leader_counts_for_nothing() {
        let start = Instant::now();
        let hearing = hearing(start);
        hearing.hear(2, 8, start);
        hearing.hear(1, 7, start + MS * 300);
        assert_eq!(hearing.last(), start);
    }
}
