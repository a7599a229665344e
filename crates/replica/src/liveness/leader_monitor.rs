//! Tracks the leader's heartbeats and computes the election timeout. The caller passes the time.
//!
//! The configured timeouts are lower bounds. A distant leader gets more time, because only one
//! heartbeat arrives per round trip.

use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

use crate::types::RaftId;

/// A leader that was silent for this many round trips has missed two heartbeats.
const ROUND_TRIPS: u32 = 3;

/// A follower's knowledge of its leader, shared by the replication service and the election tasks.
pub(crate) struct LeaderMonitor {
    shortest: Duration,
    longest: Duration,
    contact: Mutex<LeaderContact>,
}

struct LeaderContact {
    /// The term and the Raft id of the newest known leader; zeros before the first heartbeat.
    leader: (u64, RaftId),
    last_heartbeat: Instant,
    /// Whether the leader has sent a message since it last refused a connection.
    is_live: bool,
    /// A moving average; zero before the first measurement.
    round_trip: Duration,
    /// The newest round trips to the present leader, oldest first.
    recent_round_trips: [Option<Duration>; 3],
}

impl LeaderMonitor {
    /// `shortest` and `longest` are the configured election timeouts.
    pub(crate) fn new(shortest: Duration, longest: Duration, now: Instant) -> Self {
        let contact = LeaderContact {
            leader: (0, 0),
            last_heartbeat: now,
            is_live: false,
            round_trip: Duration::ZERO,
            recent_round_trips: Default::default(),
        };
        Self { shortest, longest, contact: Mutex::new(contact) }
    }

    /// Records an AppendEntries request from the leader of `term`.
    pub(crate) fn on_heartbeat(&self, term: u64, leader: RaftId, now: Instant) {
        let mut contact = self.lock();
        if (term, leader) < contact.leader {
            return; // The sender is a deposed leader.
        }
        if leader != contact.leader.1 {
            contact.recent_round_trips = Default::default();
        }
        contact.leader = (term, leader);
        contact.last_heartbeat = now;
        contact.is_live = true;
    }

    /// Records that the leader refuses connections or has stepped down.
    pub(crate) fn record_leader_gone(&self) {
        self.lock().is_live = false;
    }

    /// Whether the leader sent a message within the shortest election timeout. A node with a live
    /// leader refuses pre-votes (Raft dissertation, 4.2.3).
    pub(crate) fn has_live_leader(&self, now: Instant) -> bool {
        let timeout = self.election_timeout(0.0);
        let contact = self.lock();
        contact.is_live && now < contact.last_heartbeat + timeout
    }

    /// Records the duration of a call to the leader.
    pub(crate) fn record_round_trip(&self, round_trip: Duration) {
        let mut contact = self.lock();
        contact.round_trip = match contact.round_trip {
            Duration::ZERO => round_trip,
            known => (known * 7 + round_trip) / 8,
        };
        let [_, older, newer] = contact.recent_round_trips;
        contact.recent_round_trips = [older, newer, Some(round_trip)];
    }

    /// The fastest recent call to the present leader. `None` before the first measurement.
    pub(crate) fn shortest_round_trip(&self) -> Option<Duration> {
        self.lock().recent_round_trips.into_iter().flatten().min()
    }

    /// The time of the last heartbeat. Initially the creation time of the monitor.
    pub(crate) fn last_heartbeat(&self) -> Instant {
        self.lock().last_heartbeat
    }

    pub(crate) fn has_seen_leader(&self) -> bool {
        self.lock().leader != (0, 0)
    }

    /// The silence after which this node starts an election. `jitter` is a fresh random number from
    /// 0 to 1, so that two nodes rarely start together.
    pub(crate) fn election_timeout(&self, jitter: f64) -> Duration {
        let shortest = self.shortest.max(self.lock().round_trip * ROUND_TRIPS);
        let spread = self.longest.saturating_sub(self.shortest);
        shortest + spread.mul_f64(jitter.clamp(0.0, 1.0))
    }

    fn lock(&self) -> MutexGuard<'_, LeaderContact> {
        self.contact.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn leader_monitor(now: Instant) -> LeaderMonitor {
        LeaderMonitor::new(MS * 500, MS * 1000, now)
    }

    #[test]
    fn a_near_leader_is_waited_for_as_configured() {
        let leader_monitor = leader_monitor(Instant::now());
        leader_monitor.record_round_trip(MS);
        assert_eq!(leader_monitor.election_timeout(0.0), MS * 500);
        assert_eq!(leader_monitor.election_timeout(1.0), MS * 1000);
    }

    #[test]
    fn a_distant_leader_is_given_three_round_trips() {
        let leader_monitor = leader_monitor(Instant::now());
        leader_monitor.record_round_trip(MS * 300);
        assert_eq!(leader_monitor.election_timeout(0.0), MS * 900);
        assert_eq!(leader_monitor.election_timeout(1.0), MS * 1400);
    }

    #[test]
    fn a_leader_is_live_again_with_its_next_message() {
        let start = Instant::now();
        let leader_monitor = leader_monitor(start);
        assert!(!leader_monitor.has_live_leader(start));
        leader_monitor.on_heartbeat(1, 7, start);
        assert!(!leader_monitor.has_live_leader(start + MS * 500));
        leader_monitor.record_leader_gone();
        assert!(!leader_monitor.has_live_leader(start));
        leader_monitor.on_heartbeat(1, 7, start + MS * 900);
        assert!(leader_monitor.has_live_leader(start + MS * 1_000));
    }

    #[test]
    fn a_deposed_leader_counts_for_nothing() {
        let start = Instant::now();
        let leader_monitor = leader_monitor(start);
        leader_monitor.on_heartbeat(2, 8, start);
        leader_monitor.on_heartbeat(1, 7, start + MS * 300);
        assert_eq!(leader_monitor.last_heartbeat(), start);
    }

    #[test]
    fn the_distance_ignores_slow_calls_and_an_earlier_leader() {
        let now = Instant::now();
        let monitor = leader_monitor(now);
        monitor.on_heartbeat(1, 1, now);
        [1, 90, 40, 70].into_iter().for_each(|ms| monitor.record_round_trip(MS * ms));
        assert_eq!(monitor.shortest_round_trip(), Some(MS * 40));
        monitor.on_heartbeat(2, 3, now);
        assert_eq!(monitor.shortest_round_trip(), None);
    }
}
