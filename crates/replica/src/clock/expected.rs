//! The *expected time*: the latest time that an open node believes its wall clock to have reached.
//!
//! One wrong time source moves all wall clocks at once, so a median is no defence against it. The
//! expected time starts at the wall clock and advances with the boot clock, which nobody can set. It
//! gains on the boot clock only by spending *credit*. A wall clock beyond it is *held*.

use std::time::Duration;

use crate::fence::BootTime;

/// The most credit, and so the largest step ahead that a node follows at once.
const CREDIT_MAX: Duration = Duration::from_mins(5);
/// The credit grows by the elapsed time divided by this.
const REFILL_DIVISOR: u32 = 10;
/// Two times within this distance agree. `doctor` and the alerts have the same limit.
pub(super) const TOLERANCE: Duration = Duration::from_secs(10);

/// Both clocks of a machine at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockReading {
    /// Since 1970.
    pub(super) wall: Duration,
    pub(super) boot: BootTime,
}

/// The expected time of one node, since it was opened. Times count from 1970, as of `updated`.
#[derive(Debug)]
pub(super) struct ExpectedTime {
    time: Duration,
    /// The latest time on which the wall clock and the cluster have agreed, plus the time since.
    /// `time` never falls below it, or the correction of a backward step would count as a jump.
    confirmed: Duration,
    credit: Duration,
    updated: BootTime,
}

impl ExpectedTime {
    /// Accepts the wall clock, because a node cannot know how long it was off.
    pub(super) fn start(now: ClockReading) -> Self {
        Self { time: now.wall, confirmed: Duration::ZERO, credit: CREDIT_MAX, updated: now.boot }
    }

    /// Advances to `now`, and returns the lower of the wall clock and the expected time.
    pub(super) fn limit(&mut self, now: ClockReading) -> Duration {
        let elapsed = now.boot.saturating_sub(self.updated);
        let refill = elapsed / REFILL_DIVISOR;
        self.updated += elapsed;
        self.time += elapsed;
        self.confirmed += elapsed;
        self.credit = CREDIT_MAX.min(self.credit + refill);

        if now.wall + TOLERANCE < self.time {
            // Give up a lead that was never confirmed, or it would let the next jump through.
            self.time = now.wall.max(self.confirmed);
        } else if now.wall <= self.time + self.credit {
            self.raise(now.wall);
        } else {
            // Such a step is probably wrong, and the cluster time will stand still for as long as
            // it has followed. The refill alone still reaches a clock that turns out to be right.
            self.raise(self.time + refill.min(self.credit));
        }
        now.wall.min(self.time)
    }

    /// Accepts the wall clock up to an applied timestamp, so that a paused machine catches up.
    pub(super) fn record_timestamp(&mut self, timestamp: Duration, now: ClockReading) {
        self.limit(now);
        let reached = timestamp.min(now.wall);
        self.raise(reached);
        if timestamp.abs_diff(now.wall) <= TOLERANCE {
            self.confirmed = self.confirmed.max(reached);
        }
    }

    /// Every gain costs credit. Otherwise nodes could take turns, and add their credits up.
    fn raise(&mut self, to: Duration) {
        let gain = to.saturating_sub(self.time);
        self.time += gain;
        self.credit = self.credit.saturating_sub(gain);
    }
}

#[cfg(test)]
mod tests {
    use conclave_input::time::{DAY, HOUR};
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// The true time at which each machine boots.
    const BOOTED: Duration = Duration::from_secs(1_800_000_000);
    const SECOND: Duration = Duration::from_secs(1);
    const EIGHT_DAYS: i64 = 8 * 86_400;

    /// An open node. Offsets are in seconds from the true time.
    struct Machine {
        expected: ExpectedTime,
        now: ClockReading,
    }

    impl Machine {
        /// Opens in a cluster that has the true time.
        fn open(offset: i64) -> Self {
            let now = ClockReading { wall: shift(BOOTED, offset), boot: Duration::ZERO };
            let mut machine = Self { expected: ExpectedTime::start(now), now };
            machine.apply(BOOTED);
            machine
        }

        fn read(&mut self, after: Duration, offset: i64) -> Duration {
            self.now.boot += after;
            self.now.wall = shift(BOOTED + self.now.boot, offset);
            self.expected.limit(self.now)
        }

        fn apply(&mut self, timestamp: Duration) {
            self.expected.record_timestamp(timestamp, self.now);
        }

        /// Runs for `length` as the only voter. Returns its offset at the end.
        fn run(&mut self, length: Duration, offset: i64) -> i64 {
            for _ in 0..length.as_secs() {
                let time = self.read(SECOND, offset);
                self.apply(time);
            }
            let time = self.read(Duration::ZERO, offset);
            time.as_secs().cast_signed() - (BOOTED + self.now.boot).as_secs().cast_signed()
        }
    }

    fn shift(time: Duration, seconds: i64) -> Duration {
        let distance = Duration::from_secs(seconds.unsigned_abs());
        if seconds < 0 { time - distance } else { time + distance }
    }

    #[test]
    fn ten_seconds_of_a_jump_gain_one_second() {
        let mut machine = Machine::open(0);
        assert_eq!(machine.run(10 * SECOND, EIGHT_DAYS), 1);
        assert_eq!(machine.run(SECOND, 0), 0);
    }

    #[test]
    fn small_steps_are_followed_until_the_credit_is_spent() {
        let mut machine = Machine::open(0);
        assert_eq!(machine.run(DAY, 0), 0);
        assert_eq!(machine.run(SECOND, 200), 200);
        assert_eq!(machine.run(SECOND, 300), 300);
        assert_eq!(machine.run(SECOND, 400), 300);
        assert_eq!(machine.run(1_000 * SECOND, 400), 400);
    }

    #[test]
    fn a_suspended_machine_needs_no_credit() {
        assert_eq!(Machine::open(0).read(30 * DAY, 0), BOOTED + 30 * DAY);
    }

    /// After a pause that the boot clock has missed, a correct wall clock looks like a jump.
    #[test]
    fn a_hidden_pause_ends_with_the_next_timestamp_or_within_ten_times_its_length() {
        let mut one = Machine::open(0);
        assert_eq!(one.run(SECOND, 3_600), 0);
        one.apply(one.now.wall);
        assert_eq!(one.run(SECOND, 3_600), 3_600);

        let mut majority = Machine::open(0);
        assert_eq!(majority.run(5 * HOUR, 3_600), 1_800);
        assert_eq!(majority.run(5 * HOUR, 3_600), 3_600);
    }

    #[test]
    fn a_corrected_clock_leaves_no_room_for_the_next_jump() {
        let mut held_for_a_day = Machine::open(0);
        assert_eq!(held_for_a_day.run(DAY, EIGHT_DAYS), 8_640);
        let mut in_a_frozen_domain = Machine::open(0);
        in_a_frozen_domain.apply(shift(BOOTED, EIGHT_DAYS));
        for mut machine in [held_for_a_day, in_a_frozen_domain, Machine::open(EIGHT_DAYS)] {
            assert_eq!(machine.run(SECOND, 0), 0);
            assert_eq!(machine.run(SECOND, EIGHT_DAYS), 0);
        }
    }

    #[test]
    fn frequent_readings_of_whole_milliseconds_use_up_no_credit() {
        let mut machine = Machine::open(0);
        for micros in (0..1_000_000).step_by(70) {
            let wall = BOOTED + Duration::from_millis(micros / 1_000);
            let now = ClockReading { wall, boot: Duration::from_micros(micros) };
            assert_eq!(machine.expected.limit(now), wall);
        }
        assert_eq!(machine.expected.credit, CREDIT_MAX);
    }

    fn pauses() -> impl Strategy<Value = Duration> {
        prop_oneof![8 => 0..2_000_u64, 2 => 0..600_000_u64, 1 => 0..86_400_000_u64]
            .prop_map(Duration::from_millis)
    }

    /// Many are near the credit, where a clock gains the most.
    fn offsets() -> impl Strategy<Value = i64> {
        prop_oneof![Just(0), -100..700_i64, 0..1_500_i64, -EIGHT_DAYS..EIGHT_DAYS]
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(9),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        /// Every clock does what it likes, and a minority also restarts under it. A period counts
        /// from the highest expected time, because a clock that was set back may return to it.
        #[test]
        fn a_waiting_period_shrinks_by_at_most_a_tenth_and_five_minutes(
            voters in prop_oneof![Just(1_usize), Just(3), Just(5)],
            steps in vec((pauses(), vec((offsets(), any::<bool>()), 5)), 1..60),
        ) {
            let mut machines: Vec<_> = (0..voters).map(|_| Machine::open(0)).collect();
            let mut elapsed = Duration::ZERO;
            let mut cluster_time = BOOTED;
            let mut periods = vec![(elapsed, BOOTED)];
            for (pause, clocks) in steps {
                elapsed += pause;
                let mut times = Vec::new();
                for (number, machine) in machines.iter_mut().enumerate() {
                    let (offset, restarts) = clocks[number];
                    let time = machine.read(pause, offset);
                    prop_assert!(time <= machine.now.wall);
                    times.push(time);
                    if restarts && number < voters / 2 {
                        machine.expected = ExpectedTime::start(machine.now);
                    }
                }
                times.sort_unstable();
                cluster_time = cluster_time.max(times[voters / 2]);
                machines.iter_mut().for_each(|machine| machine.apply(cluster_time));
                for &(began, from) in &periods {
                    let waited = elapsed - began;
                    prop_assert!(cluster_time <= from + waited + waited / 10 + 300 * SECOND);
                }
                let open = machines[voters / 2..].iter().map(|machine| machine.expected.time);
                periods.push((elapsed, open.fold(cluster_time, Duration::max)));
            }
        }

        #[test]
        fn a_corrected_clock_is_followed_at_once(steps in vec((pauses(), offsets()), 1..60)) {
            let mut machine = Machine::open(0);
            let mut cluster_time = BOOTED;
            for (pause, offset) in steps {
                cluster_time = cluster_time.max(machine.read(pause, offset));
                machine.apply(cluster_time);
            }
            let time = machine.read(Duration::ZERO, 0);
            prop_assert_eq!(time, machine.now.wall);
        }
    }
}
