//! When a node renews its certificate. Times are Unix seconds.

use std::ops::RangeInclusive;
use std::time::Duration;

use conclave_pki::BACKDATED_SECS;

use super::issuing_ca::CaTerms;

/// Each refusal is an audit entry, so a lasting failure is tried only this often.
const RETRY_SECS_MAX: i64 = 3_600;

/// Whether a certificate with the `life`, from its issuance to its end, is due for renewal.
///
/// A node uses a certificate for at most half of its life, and half of the CA's lifetime for nodes.
/// A change of the CA applies at once, so operators see a failure while they are watching.
///
/// A fast clock leaves dates in the future. Such a certificate is due. Such a change of the CA waits
/// for its time, because it would otherwise be newer than every successor.
pub(super) fn is_due(life: &RangeInclusive<i64>, ca: &CaTerms, now: i64) -> bool {
    let (issued, end) = (*life.start(), *life.end());
    // The CA would cut a successor short, and the present certificate lasts at least as long.
    let gains_nothing = ca.expiry.not_after < now + ca.node_lifetime && ca.expiry.not_after <= end;
    let due = issued.midpoint(end).min(issued + ca.node_lifetime / 2);
    let has_newer_ca = issued < ca.changed_at && ca.changed_at <= now;
    let is_premature = now + BACKDATED_SECS < issued;
    ca.renews_nodes() && (is_premature || !gains_nothing && (now >= due || has_newer_ca))
}

/// The pause after `failures` attempts in a row. The pause doubles, but leaves several more attempts
/// before the certificate's `end`.
pub(super) fn retry_pause(failures: u32, end: i64, now: i64) -> Duration {
    let longest = if now > end { RETRY_SECS_MAX } else { ((end - now) / 8).min(RETRY_SECS_MAX) };
    let doubled = 1_i64 << failures.saturating_sub(1).min(20);
    Duration::from_secs(doubled.min(longest).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use conclave_pki::Expiry;

    use super::*;

    fn ca(node_lifetime: i64, changed_at: i64) -> CaTerms {
        CaTerms { is_retired: false, expiry: Expiry::new(0, 10_000), node_lifetime, changed_at }
    }

    fn first_due(life: RangeInclusive<i64>, ca: CaTerms) -> Option<i64> {
        life.clone().find(|now| is_due(&life, &ca, *now))
    }

    #[test]
    fn a_certificate_serves_half_of_the_shorter_lifetime() {
        assert_eq!(first_due(100..=160, ca(60, 100)), Some(130));
        assert_eq!(first_due(100..=120, ca(60, 100)), Some(110));
        assert_eq!(first_due(100..=20_000, ca(60, 100)), Some(130));
        assert_eq!(first_due(100..=20_000, ca(60, 101)), Some(101), "the CA is newer");
    }

    #[test]
    fn the_dates_of_a_fast_clock_cause_one_renewal() {
        let ca = ca(4_000, 1_000);
        assert!(is_due(&(1_000..=5_000), &ca, 100));
        assert!(!is_due(&(100..=4_100), &ca, 101));
        assert!(!is_due(&(1_000..=5_000), &ca, 999), "a small difference of the clocks is normal");
    }

    #[test]
    fn nothing_is_due_without_a_ca_that_gives_more_time() {
        assert_eq!(first_due(100..=160, ca(0, 101)), None);
        assert_eq!(first_due(100..=160, CaTerms { is_retired: true, ..ca(60, 101) }), None);
        assert_eq!(first_due(9_930..=9_990, ca(60, 0)), Some(9_960));
        assert_eq!(first_due(9_960..=10_000, ca(60, 0)), None);
        assert_eq!(first_due(9_960..=20_000, ca(60, 0)), None);
    }

    #[test]
    fn retries_slow_down_but_not_near_the_end() {
        let pause = |failures, left: i64| retry_pause(failures, left, 0).as_secs();
        assert_eq!([1, 2, 3, 13, u32::MAX].map(|it| pause(it, 86_400)), [1, 2, 4, 3_600, 3_600]);
        assert_eq!([80, 7, -1].map(|left| pause(20, left)), [10, 0, 3_600]);
    }
}
