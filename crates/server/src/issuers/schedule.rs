//! When the leader fetches an issuer's keys.

use std::time::{Duration, Instant};

/// The shortest time between the starts of two fetches, whatever the tokens ask for.
const FETCH_GAP: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_secs(15);
/// A key that the issuer has withdrawn admits logins for at most this long.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// What the schedule needs to know about the present.
#[derive(Clone, Copy)]
pub(super) struct Demand {
    /// As in [`conclave_kms::identity::KeyFetch`].
    pub(super) following_id: u64,
    /// Likewise.
    pub(super) confirm_after: Duration,
    pub(super) has_waiting_login: bool,
}

#[derive(Default)]
pub(super) struct Schedule {
    last_start: Option<Instant>,
    /// `None` until a fetch has finished under this leadership.
    last_result: Option<FetchResult>,
}

#[derive(Clone, Copy)]
struct FetchResult {
    following_id: u64,
    has_failed: bool,
}

impl Schedule {
    /// The time from `now` until the next fetch.
    pub(super) fn pause(&self, demand: Demand, now: Instant) -> Duration {
        let result = self.last_result.filter(|last| last.following_id == demand.following_id);
        let interval = match result {
            _ if demand.has_waiting_login => FETCH_GAP,
            None => FETCH_GAP,
            Some(FetchResult { has_failed: true, .. }) => RETRY_AFTER,
            Some(_) => REFRESH_INTERVAL.min(demand.confirm_after),
        };
        let due = self.last_start.map_or(now, |start| start + interval);
        due.saturating_duration_since(now)
    }

    pub(super) fn record_start(&mut self, now: Instant) {
        self.last_start = Some(now);
        self.forget_result();
    }

    pub(super) fn record_result(&mut self, following_id: u64, has_failed: bool) {
        self.last_result = Some(FetchResult { following_id, has_failed });
    }

    /// Lets the next fetch begin as soon as the rate allows.
    pub(super) fn forget_result(&mut self) {
        self.last_result = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Demand = Demand {
        following_id: 1,
        confirm_after: Duration::from_secs(3_600),
        has_waiting_login: false,
    };

    #[test]
    fn the_pause_follows_the_last_result_and_never_falls_below_the_gap() {
        let now = Instant::now();
        let mut schedule = Schedule::default();
        assert_eq!(schedule.pause(IDLE, now), Duration::ZERO);
        schedule.record_start(now);
        assert_eq!(schedule.pause(IDLE, now), FETCH_GAP, "the commit was lost");

        for (has_failed, expected) in [(true, RETRY_AFTER), (false, REFRESH_INTERVAL)] {
            schedule.record_result(1, has_failed);
            assert_eq!(schedule.pause(IDLE, now), expected);
            assert_eq!(schedule.pause(IDLE, now + expected), Duration::ZERO);
            assert_eq!(schedule.pause(Demand { has_waiting_login: true, ..IDLE }, now), FETCH_GAP);
            assert_eq!(schedule.pause(Demand { following_id: 2, ..IDLE }, now), FETCH_GAP);
        }
        let confirm_after = Duration::from_secs(60);
        assert_eq!(schedule.pause(Demand { confirm_after, ..IDLE }, now), confirm_after);

        schedule.forget_result();
        assert_eq!(schedule.pause(IDLE, now), FETCH_GAP, "the node leads again");
    }
}
