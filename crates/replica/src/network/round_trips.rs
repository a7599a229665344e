//! The measured round trips from this leader to one member.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::histogram::{Histogram, MovingAverage};

/// A heartbeat counts for this long.
const HEARTBEAT_AGE_MAX: Duration = Duration::from_secs(2);
/// Longer than between the zones of a region.
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(8);

#[derive(Default)]
pub(crate) struct RoundTrips {
    /// Of all AppendEntries requests.
    pub(crate) histogram: Arc<Histogram>,
    /// Of the requests with entries, which include an fsync.
    pub(crate) appends: MovingAverage,
    /// The end and the duration of the recent heartbeats, which include no fsync.
    heartbeats: Mutex<VecDeque<(Instant, Duration)>>,
}

impl RoundTrips {
    pub(super) fn observe(&self, duration: Duration) {
        self.histogram.observe(duration);
    }

    pub(super) fn observe_heartbeat(&self, duration: Duration, now: Instant) {
        self.observe(duration);
        let mut heartbeats = self.heartbeats.lock();
        heartbeats.retain(|(at, _)| now < *at + HEARTBEAT_AGE_MAX);
        heartbeats.push_back((now, duration));
    }

    pub(crate) fn is_distant(&self, now: Instant) -> bool {
        self.shortest(now) >= Some(DISTANT_ROUND_TRIP)
    }

    /// The fastest recent heartbeat. The slower heartbeats include handshakes and queues.
    pub(crate) fn shortest(&self, now: Instant) -> Option<Duration> {
        let heartbeats = self.heartbeats.lock();
        let recent = heartbeats.iter().filter(|(at, _)| now < *at + HEARTBEAT_AGE_MAX);
        recent.map(|(_, duration)| *duration).min()
    }
}
