//! Tracks the leader's heartbeats and computes the election timeout. The caller passes the time.
//!
//! The configured timeouts are lower bounds. A distant leader gets more time, because only one
//! heartbeat arrives per round trip.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::types::RaftId;

/// A leader that was silent for this many round trips has missed two heartbeats.
const ROUND_TRIPS: u32 = 3;

/// A follower's knowledge of its leader, shared by the replication service and the election tasks.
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
    /// A moving average; zero before the first measurement.
    round_trip: Duration,
}

impl Hearing {
    /// `shortest` and `longest` are the configured election timeouts.
    pub(crate) fn new(shortest: Duration, longest: Duration, now: Instant) -> Self {
        let heard = Heard { leader: (0, 0), last: now, is_live: false, round_trip: Duration::ZERO };
        Self { shortest, longest, heard: Mutex::new(heard) }
    }

    /// Records an AppendEntries request from the leader of `term`.
    pub(crate) fn hear(&self, term: u64, leader: RaftId, now: Instant) {
        let mut heard = self.lock();
        if (term, leader) < heard.leader {
            return; // The sender is a deposed leader.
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

    /// Records the duration of a call to the leader.
    pub(crate) fn measure(&self, round_trip: Duration) {
        let mut heard = self.lock();
        heard.round_trip = match heard.round_trip {
            Duration::ZERO => round_trip,
            known => (known * 7 + round_trip) / 8,
        };
    }

    /// The time of the last heartbeat. Initially the creation time of the monitor.
    pub(crate) fn last(&self) -> Instant {
        self.lock().last
    }

    pub(crate) fn has_heard(&self) -> bool {
        self.lock().leader != (0, 0)
    }

    /// The silence after which this node starts an election. `jitter` is a fresh random number from
    /// 0 to 1, so that two nodes rarely start together.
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
