//! Statistics of durations. An observation takes no lock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The upper bounds of the buckets in microseconds, from a fast fsync to beyond the commit timeout.
const BOUNDS_US: [u64; 16] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000,
];

/// Counts durations in fixed buckets.
#[derive(Debug, Default)]
pub struct Histogram {
    /// The last bucket has no upper bound.
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

impl Histogram {
    /// Counts one duration, as at least one microsecond.
    pub fn observe(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX).max(1);
        let bucket = BOUNDS_US.partition_point(|bound| *bound < micros);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(micros, Ordering::Relaxed);
    }

    /// The upper bound in seconds and the count of each bucket. The counts are not cumulative.
    pub fn buckets(&self) -> impl Iterator<Item = (f64, u64)> {
        let bounds = BOUNDS_US.iter().map(|bound| *bound as f64 / 1e6).chain([f64::INFINITY]);
        bounds.zip(self.buckets.iter().map(|count| count.load(Ordering::Relaxed)))
    }

    /// Whether no duration was counted yet.
    pub fn is_empty(&self) -> bool {
        self.sum_us.load(Ordering::Relaxed) == 0
    }

    /// The sum of all durations.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us.load(Ordering::Relaxed))
    }
}

/// The average of roughly the last eight durations, for a single writer.
#[derive(Debug, Default)]
pub(crate) struct MovingAverage {
    micros: AtomicU64,
}

impl MovingAverage {
    pub(crate) fn observe(&self, duration: Duration) {
        let average = self.get().map_or(duration, |known| (known * 7 + duration) / 8);
        self.micros
            .store(u64::try_from(average.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> Option<Duration> {
        Some(Duration::from_micros(self.micros.load(Ordering::Relaxed))).filter(|it| !it.is_zero())
    }
}
