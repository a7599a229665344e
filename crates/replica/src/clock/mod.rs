//! Cluster time: the lower median of the voters' wall clocks, which no single clock can move.
//!
//! Replicas must agree on the time, and one clock that is two years ahead must not trigger a
//! scheduled key deletion. So every AppendEntries response carries the voter's wall clock, and the
//! leader timestamps each command with the median. Other nodes extrapolate from the last applied
//! timestamp. Only [`WallClock`] reads a wall clock; all intervals use the monotonic clock. A wrong
//! clock never causes a leader change.
//!
//! All clocks may also jump together. So an open node never contributes more than its *expected
//! time*, which cannot jump; see `expected.rs`.

mod expected;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use conclave_input::time::now_ms;
use parking_lot::{Mutex, MutexGuard};

use self::expected::{ClockReading, ExpectedTime, TOLERANCE};
use crate::fence::boot_time;
use crate::types::RaftId;

/// How long a sample of a voter's clock is valid.
pub const SAMPLE_AGE_MAX: Duration = Duration::from_secs(2);
/// The number of samples at which expired samples are dropped. A domain has fewer members.
const PEERS_MAX: usize = 64;

/// The node's own wall clock.
pub trait WallClock: Send + Sync + 'static {
    /// Milliseconds since 1970.
    fn now_ms(&self) -> u64;
}

/// The operating system's clock.
pub struct SystemClock;

impl WallClock for SystemClock {
    fn now_ms(&self) -> u64 {
        now_ms()
    }
}

/// A node's clock and the cluster time, for reports. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct ClockStatus {
    /// The wall clock as it is, even after a jump.
    pub wall_ms: u64,
    /// How far the wall clock is beyond the expected time.
    pub held_ms: u64,
    /// The last applied timestamp. `None` before the first.
    pub timestamp_ms: Option<u64>,
}

/// A node's own clock, its samples of the other clocks, and the last applied timestamp.
pub struct ClusterClock {
    wall: Arc<dyn WallClock>,
    /// `None` while the node is sealed.
    expected: Mutex<Option<ExpectedTime>>,
    /// Whether the last reading was held, so that the log has each jump once.
    is_held: AtomicBool,
    samples: Mutex<BTreeMap<RaftId, ClockSample>>,
    last_timestamp: Mutex<Option<ClockSample>>,
    steady: Mutex<WindowedMin>,
}

/// The value of a wall clock at an instant of this node's monotonic clock.
#[derive(Clone, Copy)]
struct ClockSample {
    ms: u64,
    at: Instant,
}

impl ClockSample {
    fn extrapolate(self, now: Instant) -> u64 {
        self.ms.saturating_add(millis(now.saturating_duration_since(self.at)))
    }
}

impl ClusterClock {
    pub(crate) fn new(wall: Arc<dyn WallClock>) -> Self {
        Self {
            wall,
            expected: Mutex::default(),
            is_held: AtomicBool::new(false),
            samples: Mutex::default(),
            last_timestamp: Mutex::default(),
            steady: Mutex::default(),
        }
    }

    /// Starts the expected time when the node opens, and forgets it when the node is sealed.
    pub(crate) fn set_open(&self, is_open: bool) {
        let mut expected = lock(&self.expected);
        if is_open != expected.is_some() {
            *expected = is_open.then(|| ExpectedTime::start(self.read()));
        }
    }

    /// The lower of the wall clock and the expected time, as reported to the leader.
    pub(crate) fn own_ms(&self) -> u64 {
        let status = self.status();
        status.wall_ms - status.held_ms
    }

    pub(crate) fn status(&self) -> ClockStatus {
        let timestamp_ms = lock(&self.last_timestamp).map(|sample| sample.ms);
        let mut expected = lock(&self.expected);
        let now = self.read();
        let own = expected.as_mut().map_or(now.wall, |expected| expected.limit(now));
        let held = now.wall - own;
        self.log_jump(held);
        ClockStatus { wall_ms: millis(now.wall), held_ms: millis(held), timestamp_ms }
    }

    /// A short jump is over before anybody runs `doctor`, so the log is its only trace.
    fn log_jump(&self, held: Duration) {
        let is_held = held > TOLERANCE;
        match (self.is_held.swap(is_held, Ordering::Relaxed), is_held) {
            (false, true) => tracing::warn!(
                seconds = held.as_secs(),
                "this node's clock has jumped ahead, and the node does not follow it: check the time source"
            ),
            (true, false) => tracing::info!("this node no longer holds its clock back"),
            _ => {}
        }
    }

    /// Whether the cluster time is unknown, or differs from the wall clock.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.now_ms().is_none_or(|ms| ms.abs_diff(self.wall.now_ms()) > millis(TOLERANCE))
    }

    /// The caller holds the lock of `expected`, so that it sees the readings in order.
    fn read(&self) -> ClockReading {
        ClockReading { wall: Duration::from_millis(self.wall.now_ms()), boot: boot_time() }
    }

    /// Records the wall clock that `peer` has reported.
    pub(crate) fn record_sample(&self, peer: RaftId, ms: u64, at: Instant) {
        let mut samples = lock(&self.samples);
        if samples.len() >= PEERS_MAX {
            samples.retain(|_, sample| at.saturating_duration_since(sample.at) < SAMPLE_AGE_MAX);
        }
        samples.insert(peer, ClockSample { ms, at });
    }

    /// Whether `peer` has responded within [`SAMPLE_AGE_MAX`].
    pub(crate) fn has_fresh_sample(&self, peer: RaftId, now: Instant) -> bool {
        lock(&self.samples).get(&peer).is_some_and(|sample| is_fresh(sample, now))
    }

    /// The timestamp for a new batch of the leader `me`. `configs` has one voter set, or two sets
    /// in a joint configuration. `None` if a set lacks fresh samples from a majority.
    pub(crate) fn timestamp(
        &self,
        me: RaftId,
        configs: &[BTreeSet<RaftId>],
        now: Instant,
    ) -> Option<u64> {
        let own = self.own_ms();
        let samples = lock(&self.samples);
        let read = |voter: &RaftId| voter_time(&samples, (me, own), voter, now);
        // Take the earlier of two times, so that the clocks of one set cannot advance the other
        // set.
        configs.iter().map(|voters| lower_median(voters, read)).min().flatten()
    }

    /// The latest time that a majority of each voter set has passed.
    ///
    /// Destructive actions use this time, filtered by [`Self::steady`]. The timestamp of a batch is
    /// weaker, because the median covers only the voters that responded.
    pub(crate) fn passed(
        &self,
        me: RaftId,
        configs: &[BTreeSet<RaftId>],
        now: Instant,
    ) -> Option<u64> {
        let own = self.own_ms();
        let samples = lock(&self.samples);
        let read = |voter: &RaftId| voter_time(&samples, (me, own), voter, now);
        configs.iter().map(|voters| passed_by_majority(voters, read)).min().flatten()
    }

    /// The minimum of `passed` over all calls during at least the last [`SAMPLE_AGE_MAX`]. `None`
    /// resets the history.
    ///
    /// Example with three voters: a follower's clock is far ahead and is corrected, and then the
    /// leader's clock jumps ahead. While the follower's old sample is valid, both clocks appear to
    /// be ahead, and form a majority. The minimum ignores this short overlap.
    pub(crate) fn steady(&self, passed: Option<u64>, now: Instant) -> Option<u64> {
        lock(&self.steady).update(passed, now)
    }

    /// Records the timestamp of an applied batch.
    pub(crate) fn record_timestamp(&self, stamp_ms: u64) {
        *lock(&self.last_timestamp) = Some(ClockSample { ms: stamp_ms, at: Instant::now() });
        if let Some(expected) = lock(&self.expected).as_mut() {
            expected.record_timestamp(Duration::from_millis(stamp_ms), self.read());
        }
    }

    /// The estimated cluster time: the last applied timestamp plus the time since. `None` before
    /// the first timestamp.
    pub(crate) fn now_ms(&self) -> Option<u64> {
        lock(&self.last_timestamp).map(|sample| sample.extrapolate(Instant::now()))
    }
}

/// The minimum of a value over the current and the previous time window.
#[derive(Default)]
struct WindowedMin {
    /// The minimum of the previous window.
    before: Option<u64>,
    /// The start and the minimum of the current window.
    window: Option<(Instant, u64)>,
}

impl WindowedMin {
    fn update(&mut self, passed: Option<u64>, now: Instant) -> Option<u64> {
        let Some(passed) = passed else {
            *self = Self::default();
            return None;
        };
        let least = match self.window {
            Some((began, least)) if now.saturating_duration_since(began) < SAMPLE_AGE_MAX => {
                self.window = Some((began, least.min(passed)));
                least.min(passed)
            }
            ended => {
                self.before = ended.map(|(_, least)| least);
                self.window = Some((now, passed));
                passed
            }
        };
        self.before.map(|before| before.min(least))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn is_fresh(sample: &ClockSample, now: Instant) -> bool {
    now.saturating_duration_since(sample.at) <= SAMPLE_AGE_MAX
}

fn voter_time(
    samples: &BTreeMap<RaftId, ClockSample>,
    (me, own_ms): (RaftId, u64),
    voter: &RaftId,
    now: Instant,
) -> Option<u64> {
    match samples.get(voter) {
        _ if *voter == me => Some(own_ms),
        Some(sample) if is_fresh(sample, now) => Some(sample.extrapolate(now)),
        _ => None,
    }
}

fn passed_by_majority(
    voters: &BTreeSet<RaftId>,
    read: impl Fn(&RaftId) -> Option<u64>,
) -> Option<u64> {
    let mut clocks: Vec<u64> = voters.iter().filter_map(read).collect();
    clocks.sort_unstable_by(|a, b| b.cmp(a));
    clocks.get(voters.len() / 2).copied()
}

fn lower_median(voters: &BTreeSet<RaftId>, read: impl Fn(&RaftId) -> Option<u64>) -> Option<u64> {
    let mut clocks: Vec<u64> = voters.iter().filter_map(read).collect();
    if clocks.len() * 2 <= voters.len() {
        return None;
    }
    clocks.sort_unstable();
    Some(clocks[(clocks.len() - 1) / 2])
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code panics under these locks, and the values are consistent at every point.
    mutex.lock()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    struct Fixed(AtomicU64);

    impl WallClock for Fixed {
        fn now_ms(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }
    }

    fn clock(own: u64) -> ClusterClock {
        ClusterClock::new(Arc::new(Fixed(AtomicU64::new(own))))
    }

    fn voters(ids: &[RaftId]) -> BTreeSet<RaftId> {
        ids.iter().copied().collect()
    }

    const TWO_YEARS: u64 = 2 * 365 * 86_400_000;

    /// A silent voter has passed no time, and a single fast clock has no effect.
    #[test]
    fn a_majority_of_all_voters_must_have_passed_a_time() {
        let now = Instant::now();
        let set = [voters(&[1, 2, 3, 4, 5])];
        let two_years_ahead = clock(1_000_000);
        assert_eq!(two_years_ahead.passed(1, &set, now), None);
        two_years_ahead.record_sample(2, 1_000, now);
        assert_eq!(two_years_ahead.passed(1, &set, now), None);
        two_years_ahead.record_sample(3, 1_010, now);
        assert_eq!(two_years_ahead.passed(1, &set, now), Some(1_000));
        assert_eq!(two_years_ahead.timestamp(1, &set, now), Some(1_010));
        two_years_ahead.record_sample(4, 1_020, now);
        two_years_ahead.record_sample(5, 5, now);
        assert_eq!(two_years_ahead.passed(1, &set, now), Some(1_010));
        assert_eq!(two_years_ahead.passed(1, &[voters(&[1])], now), Some(1_000_000));
        let joint = [voters(&[1, 2, 3]), voters(&[1, 5])];
        assert_eq!(two_years_ahead.passed(1, &joint, now), Some(5));
    }

    /// A voter's clock is corrected, and the leader's clock goes wrong before the voter's next
    /// response.
    #[test]
    fn clocks_that_are_wrong_one_after_the_other_have_passed_nothing() {
        let set = [voters(&[1, 2, 3])];
        let own = Arc::new(Fixed(AtomicU64::new(1_000)));
        let clock = ClusterClock::new(Arc::clone(&own) as Arc<dyn WallClock>);
        let mut now = Instant::now();
        let mut look = |second_says: Option<u64>| {
            now += Duration::from_millis(900);
            second_says.into_iter().for_each(|ms| clock.record_sample(2, ms, now));
            clock.record_sample(3, 1_000, now);
            clock.steady(clock.passed(1, &set, now), now)
        };
        assert_eq!([look(Some(TWO_YEARS)), look(Some(TWO_YEARS))], [None, None]);
        assert_eq!([look(Some(TWO_YEARS)), look(Some(TWO_YEARS))], [None, Some(1_000)]);
        own.0.store(TWO_YEARS, Ordering::Relaxed);
        for second_says in [None, Some(1_000), Some(1_000), Some(1_000), Some(1_000), None] {
            assert!(look(second_says).is_some_and(|passed| passed < 10_000));
        }
        // Two clocks that stay wrong are a majority.
        let two_wrong: Vec<_> = (0..7).map(|_| look(Some(TWO_YEARS))).collect();
        assert!(two_wrong[..3].iter().flatten().all(|passed| *passed < 10_000), "{two_wrong:?}");
        assert_eq!(two_wrong[6], Some(TWO_YEARS));
        assert_eq!(clock.steady(None, now), None);
        assert_eq!(clock.steady(Some(TWO_YEARS), now), None);
    }

    #[test]
    fn one_clock_two_years_ahead_moves_nothing() {
        let now = Instant::now();
        let set = [voters(&[1, 2, 3])];
        // A follower's clock is wrong.
        let follower = clock(1_000);
        follower.record_sample(2, TWO_YEARS, now);
        assert_eq!(follower.timestamp(1, &set, now), Some(1_000));
        follower.record_sample(3, 1_010, now);
        assert_eq!(follower.timestamp(1, &set, now), Some(1_010));
        // The leader's clock is wrong.
        let leader = clock(TWO_YEARS);
        leader.record_sample(2, 1_000, now);
        assert_eq!(leader.timestamp(1, &set, now), Some(1_000));
    }

    #[test]
    fn a_jump_is_held_until_the_node_opens_again() {
        let wall = Arc::new(Fixed(AtomicU64::new(1_000)));
        let clock = ClusterClock::new(Arc::clone(&wall) as Arc<dyn WallClock>);
        let alone = [voters(&[1])];
        let times = || {
            let timestamp = clock.timestamp(1, &alone, Instant::now()).unwrap();
            [clock.own_ms(), timestamp, clock.passed(1, &alone, Instant::now()).unwrap()]
        };
        clock.set_open(true);
        wall.0.store(TWO_YEARS, Ordering::Relaxed);
        // The server repeats this call for each new root key.
        clock.set_open(true);
        assert!(times().iter().all(|ms| *ms < 300_000), "{:?}", times());
        assert_eq!(clock.status().wall_ms, TWO_YEARS);
        clock.record_timestamp(TWO_YEARS);
        assert_eq!(times(), [TWO_YEARS; 3]);

        wall.0.store(2 * TWO_YEARS, Ordering::Relaxed);
        clock.set_open(false);
        clock.set_open(true);
        assert_eq!(times(), [2 * TWO_YEARS; 3]);
    }

    #[test]
    fn the_time_is_in_doubt_unless_the_cluster_agrees_with_the_wall_clock() {
        let clock = clock(TWO_YEARS);
        assert!(clock.is_in_doubt());
        for (stamp_ms, is_in_doubt) in [(1_000, true), (TWO_YEARS, false), (2 * TWO_YEARS, true)] {
            clock.record_timestamp(stamp_ms);
            assert_eq!(clock.is_in_doubt(), is_in_doubt, "{stamp_ms}");
        }
    }

    #[test]
    fn no_majority_no_stamp() {
        let now = Instant::now();
        let clock = clock(1_000);
        assert_eq!(clock.timestamp(1, &[voters(&[1])], now), Some(1_000));
        assert_eq!(clock.timestamp(1, &[voters(&[1, 2, 3])], now), None);
        clock.record_sample(2, 5, now);
        let late = now + SAMPLE_AGE_MAX + Duration::from_millis(1);
        assert_eq!(clock.timestamp(1, &[voters(&[1, 2, 3])], late), None);
        // A joint configuration needs a majority of both.
        assert_eq!(clock.timestamp(1, &[voters(&[1, 2]), voters(&[1, 4, 5])], now), None);
        // A leader that is no longer a voter uses the clocks of the voters.
        assert_eq!(clock.timestamp(9, &[voters(&[2])], now), Some(5));
    }

    #[test]
    fn a_sample_is_extrapolated() {
        let now = Instant::now();
        let clock = clock(0);
        clock.record_sample(2, 1_000, now);
        assert_eq!(
            clock.timestamp(9, &[voters(&[2])], now + Duration::from_millis(700)),
            Some(1_700)
        );
    }

    #[test]
    fn a_proposer_knows_no_time_before_the_first_stamp() {
        let clock = clock(7);
        assert_eq!(clock.now_ms(), None);
        clock.record_timestamp(5_000);
        assert!((5_000..6_000).contains(&clock.now_ms().unwrap()));
    }
}
