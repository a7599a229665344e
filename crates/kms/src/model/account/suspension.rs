//! The suspensions of a further account, and their effect on waiting periods.
//!
//! A suspension changes only the account's record, however many keys wait for their deletion. These
//! keep their stored dates, and [`delay_deletion`] adds the time for which the account stood still.

use std::ops::Range;

use conclave_input::time::DAY_MS;
use conclave_proto::record::{Account, Suspension};

/// No deletion waits longer, so an account that has been active for this long forgets a suspension.
pub(crate) const WAITING_DAYS_MAX: u64 = 30;
/// Beyond this number, the oldest two become one. That can only delay a deletion.
const SUSPENSIONS_MAX: usize = 64;

/// The start of the present suspension.
pub fn suspended_since_ms(account: &Account) -> Option<u64> {
    account.suspensions.last().filter(|last| last.ended_ms == 0).map(|last| last.began_ms)
}

/// Suspends an active account.
pub(crate) fn begin_suspension(account: &mut Account, now_ms: u64) {
    let kept = &mut account.suspensions;
    while let Some((oldest, later)) = kept.split_first()
        && delay_deletion(
            later,
            oldest.ended_ms..oldest.ended_ms + WAITING_DAYS_MAX * DAY_MS,
            now_ms,
        ) < now_ms
    {
        kept.remove(0);
    }
    if kept.len() >= SUSPENSIONS_MAX {
        let oldest = kept.remove(0);
        kept[0].began_ms = oldest.began_ms;
    }
    kept.push(Suspension { began_ms: now_ms, ended_ms: 0 });
}

/// The end of a waiting period that pauses during `suspensions`. One that lasts counts until `now_ms`.
pub(crate) fn delay_deletion(
    suspensions: &[Suspension],
    period_ms: Range<u64>,
    now_ms: u64,
) -> u64 {
    let mut end_ms = period_ms.end;
    for suspension in suspensions {
        let ended_ms = if suspension.ended_ms == 0 { now_ms } else { suspension.ended_ms };
        if suspension.began_ms < end_ms {
            end_ms += ended_ms.saturating_sub(suspension.began_ms.max(period_ms.start));
        }
    }
    end_ms
}

#[cfg(test)]
mod tests {
    use conclave_crypto::{Entropy, SeededEntropy};
    use conclave_input::time::HOUR_MS;

    use super::*;

    /// The model counts the active hours one by one.
    #[test]
    fn a_deletion_waits_for_its_whole_period_of_active_time() {
        for seed in 0..40 {
            let mut dice = [0; 4_000];
            SeededEntropy::from_number(seed).fill(&mut dice);
            // With frequent changes, the record overflows.
            let is_exact = seed % 2 == 0;
            let start_ms = 1_000 * HOUR_MS;
            let period = start_ms..start_ms + WAITING_DAYS_MAX * DAY_MS;
            let mut account = Account::default();
            let mut active_ms = 0;
            for (hour, die) in (1..).zip(dice) {
                let now_ms = hour * HOUR_MS;
                let is_due = delay_deletion(&account.suspensions, period.clone(), now_ms) <= now_ms;
                let has_waited = active_ms >= WAITING_DAYS_MAX * DAY_MS;
                assert!(is_due == has_waited || !is_exact && !is_due, "seed {seed}, hour {hour}");
                if die < if is_exact { 3 } else { 100 } {
                    match suspended_since_ms(&account) {
                        Some(_) => account.suspensions.last_mut().unwrap().ended_ms = now_ms,
                        None => begin_suspension(&mut account, now_ms),
                    }
                }
                assert!(account.suspensions.len() <= SUSPENSIONS_MAX);
                if now_ms >= start_ms && suspended_since_ms(&account).is_none() {
                    active_ms += HOUR_MS;
                }
            }
        }
    }
}
