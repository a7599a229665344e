//! Rate limits for each principal at this node.
//!
//! Each principal has a token bucket. As in the generic cell rate algorithm (ITU-T I.371), the only
//! state is the time at which the bucket is full again. Rejections are counted and audited as a
//! summary once a minute, so a caller cannot fill the disks with denials.
//!
//! A further account has a bucket too. While that bucket is empty, each of the account's active
//! principals still gets an equal part of the account's rate, as in a hierarchical token bucket.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use conclave_transport::QuotaGroup;
use parking_lot::{Mutex, MutexGuard};

use crate::account_table::QuotaHolder;
use crate::config::Limits;

/// The limit on separate buckets. Further principals share a bucket. Full buckets without unaudited
/// rejections are evicted.
const PRINCIPALS_MAX: usize = 4_096;
/// The limit on refused attempts to unseal, because each refusal writes an audit entry.
const UNSEALS_BURST: u32 = 60;
const UNSEALS_PER_SECOND: u32 = 1;
/// The limit on audited refusals of tokens, which anybody can cause at a public issuer.
const STRANGERS_BURST: u32 = 20;
const STRANGERS_INTERVAL: Duration = Duration::from_secs(30);
/// The limit while the disks are full: enough for a person, and about a megabyte a day for a program.
const RATION_BURST: u32 = 100;
const RATION_INTERVAL: Duration = Duration::from_secs(30);
/// The principal of the shared bucket: no principal can have this name.
const OTHERS: &str = "(others)";
/// A principal is active in the period of its last request, and in the next period.
const ACTIVITY_PERIOD: Duration = Duration::from_secs(1);

/// The rate limits of a node.
pub(crate) struct Throttles {
    /// For the requests of each principal.
    pub(crate) requests: Throttle,
    /// For refused attempts to unseal.
    pub(crate) unseal: Throttle,
    /// For genuine tokens that no trust covers, by issuer.
    pub(crate) untrusted_tokens: Throttle,
}

impl Throttles {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            requests: Throttle::new(limits.requests_per_second, limits.burst)
                .with_account_rate(limits.account_requests_per_second),
            unseal: Throttle::for_unsealing(),
            untrusted_tokens: Throttle::for_strangers(),
        }
    }
}

/// The buckets of one rate limit.
pub(crate) struct Throttle {
    /// The refill time for a single request.
    per_request: Duration,
    /// The refill time for the whole bucket.
    burst: Duration,
    /// Like `per_request`, for a further account. `None`: accounts have no limit.
    per_account_request: Option<Duration>,
    buckets: Mutex<Buckets>,
}

/// A rejection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Throttled {
    pub(crate) wait: Duration,
    /// Whether the principal is within its own limit.
    pub(crate) is_by_account: bool,
}

#[derive(Default)]
struct Buckets {
    principals: PrincipalBuckets,
    /// The number of accounts is bounded, so none is evicted.
    accounts: BTreeMap<QuotaGroup, AccountBucket>,
}

#[derive(Default)]
struct PrincipalBuckets {
    by_principal: HashMap<String, Bucket>,
    others: Bucket,
}

#[derive(Clone, Copy, Default)]
struct Bucket {
    /// When the bucket is full again. `None` or a past time means full.
    full_at: Option<Instant>,
    /// The number of rejections since the last audit entry.
    unaudited: u64,
    /// Like `full_at`, for the principal's equal part of its account's rate.
    part_full_at: Option<Instant>,
    /// The start of the account's last period in which the principal was counted.
    counted_in: Option<Instant>,
}

struct AccountBucket {
    full_at: Instant,
    period_began: Instant,
    /// The principals that have called in this period, and in the period before.
    active: u32,
    active_before: u32,
}

impl Throttle {
    pub(crate) fn new(per_second: u32, burst: u32) -> Self {
        let per_request = Duration::from_secs(1) / per_second.max(1);
        Self::with_interval(per_request, burst.max(1))
    }

    fn with_interval(per_request: Duration, burst: u32) -> Self {
        let burst = per_request * burst;
        Self { per_request, burst, per_account_request: None, buckets: Mutex::default() }
    }

    fn with_account_rate(self, per_second: u32) -> Self {
        Self { per_account_request: Some(Duration::from_secs(1) / per_second.max(1)), ..self }
    }

    pub(crate) fn for_unsealing() -> Self {
        Self::new(UNSEALS_PER_SECOND, UNSEALS_BURST)
    }

    pub(crate) fn for_strangers() -> Self {
        Self::with_interval(STRANGERS_INTERVAL, STRANGERS_BURST)
    }

    pub(crate) fn for_full_disks() -> Self {
        Self::with_interval(RATION_INTERVAL, RATION_BURST)
    }

    /// Charges a request to the principal's bucket.
    ///
    /// # Errors
    /// The time to wait, if the bucket is empty.
    pub(crate) fn take(&self, principal: &str, now: Instant) -> Result<(), Duration> {
        self.take_for(QuotaHolder::alone(principal), now).map_err(|throttled| throttled.wait)
    }

    /// Like [`Self::take`], and charges the holder's further account too.
    pub(crate) fn take_for(&self, holder: QuotaHolder<'_>, now: Instant) -> Result<(), Throttled> {
        let Buckets { principals, accounts } = &mut *self.buckets();
        let bucket = principals.get_or_insert(holder.name, now);
        let full_at = bucket.full_at.filter(|at| *at > now).unwrap_or(now) + self.per_request;
        let filling = full_at.duration_since(now);
        if filling > self.burst {
            bucket.unaudited += 1;
            return Err(Throttled { wait: filling - self.burst, is_by_account: false });
        }
        if let Some(group) = holder.group.filter(|group| group.is_capped())
            && let Some(cost) = self.per_account_request
        {
            let new =
                AccountBucket { full_at: now, period_began: now, active: 0, active_before: 0 };
            let account = accounts.entry(group).or_insert(new);
            if let Err(wait) = account.take(bucket, cost, self.burst.max(cost), now) {
                bucket.unaudited += 1;
                return Err(Throttled { wait, is_by_account: true });
            }
        }
        bucket.full_at = Some(full_at);
        Ok(())
    }

    /// Refunds a successful request.
    pub(crate) fn put_back(&self, principal: &str, now: Instant) {
        let mut buckets = self.buckets();
        let bucket = buckets.principals.get_or_insert(principal, now);
        bucket.full_at = bucket.full_at.and_then(|at| at.checked_sub(self.per_request));
    }

    /// The number of unaudited rejections, by principal.
    pub(crate) fn unaudited(&self) -> Vec<(String, u64)> {
        let buckets = &self.buckets().principals;
        let others = (OTHERS.to_owned(), buckets.others.unaudited);
        let counts =
            buckets.by_principal.iter().map(|(name, bucket)| (name.clone(), bucket.unaudited));
        counts.chain([others]).filter(|(_, unaudited)| *unaudited > 0).collect()
    }

    /// Subtracts `count` rejections after the commit of their audit entry.
    pub(crate) fn mark_audited(&self, principal: &str, count: u64) {
        let buckets = &mut self.buckets().principals;
        let bucket = match buckets.by_principal.get_mut(principal) {
            Some(bucket) => bucket,
            None => &mut buckets.others,
        };
        bucket.unaudited = bucket.unaudited.saturating_sub(count);
    }

    fn buckets(&self) -> MutexGuard<'_, Buckets> {
        self.buckets.lock()
    }
}

impl AccountBucket {
    /// Charges a request of `member`, or returns the time to wait. `cost` is the refill time for
    /// the request, and `burst` for the whole bucket.
    fn take(
        &mut self,
        member: &mut Bucket,
        cost: Duration,
        burst: Duration,
        now: Instant,
    ) -> Result<(), Duration> {
        let part_cost = cost * self.count_active(member, now);
        let part_full_at = member.part_full_at.map_or(now, |at| at.max(now)) + part_cost;
        let has_part = part_full_at <= now + burst.max(part_cost);
        let full_at = self.full_at.max(now) + cost;
        if has_part {
            member.part_full_at = Some(part_full_at);
        } else if full_at > now + burst {
            return Err(full_at.duration_since(now + burst));
        }
        // The parts may overdraw the bucket, by at most one burst.
        self.full_at = full_at.min(now + 2 * burst);
        Ok(())
    }

    /// The number of active principals, with `member`.
    fn count_active(&mut self, member: &mut Bucket, now: Instant) -> u32 {
        let age = now.saturating_duration_since(self.period_began);
        if age >= ACTIVITY_PERIOD {
            self.active_before = if age < 2 * ACTIVITY_PERIOD { self.active } else { 0 };
            self.active = 0;
            self.period_began = now;
        }
        if member.counted_in.replace(self.period_began) != Some(self.period_began) {
            self.active += 1;
        }
        self.active.max(self.active_before)
    }
}

impl PrincipalBuckets {
    fn get_or_insert(&mut self, principal: &str, now: Instant) -> &mut Bucket {
        if !self.by_principal.contains_key(principal) {
            if self.by_principal.len() >= PRINCIPALS_MAX {
                self.by_principal
                    .retain(|_, bucket| bucket.unaudited > 0 || bucket.full_at > Some(now));
            }
            if self.by_principal.len() >= PRINCIPALS_MAX {
                return &mut self.others;
            }
        }
        self.by_principal.entry(principal.to_owned()).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_bucket_gives_its_burst_and_then_its_rate() {
        let throttle = Throttle::new(100, 5);
        let began = Instant::now();
        let taken = |now: Instant| (0..1_000).filter(|_| throttle.take("a", now).is_ok()).count();
        assert_eq!(taken(began), 5);
        assert_eq!(throttle.take("a", began), Err(10 * MS), "when there is one again");
        assert_eq!(taken(began + 9 * MS), 0);
        assert_eq!(taken(began + 10 * MS), 1);
        assert_eq!(taken(began + 500 * MS), 5, "no more than a burst is saved up");
        assert!(throttle.take("b", began).is_ok(), "each principal has its own");
        throttle.put_back("a", began + 500 * MS);
        assert_eq!(taken(began + 500 * MS), 1);
    }

    #[test]
    fn principals_are_bounded_and_counts_are_audited_once() {
        let throttle = Throttle::new(1, 1);
        let now = Instant::now();
        for number in 0..PRINCIPALS_MAX {
            assert!(throttle.take(&number.to_string(), now).is_ok());
        }
        assert!(throttle.take("late", now).is_ok(), "the shared bucket's one");
        assert!(throttle.take("later", now).is_err());
        assert!(throttle.take("7", now).is_err());
        let mut unaudited = throttle.unaudited();
        unaudited.sort();
        assert_eq!(unaudited, [(OTHERS.to_owned(), 1), ("7".to_owned(), 1)]);
        unaudited.iter().for_each(|(principal, count)| throttle.mark_audited(principal, *count));
        assert!(throttle.unaudited().is_empty());

        let later = now + Duration::from_secs(2);
        assert!(throttle.take("late", later).is_ok());
        assert_eq!(throttle.buckets().principals.by_principal.len(), 1, "full ones gave way");
    }

    #[test]
    fn a_hundred_principals_share_the_rate_of_their_account() {
        let throttle = Throttle::new(1_000, 100).with_account_rate(2_000);
        let names: Vec<String> = (0..100).map(|number| number.to_string()).collect();
        let began = Instant::now();
        let mut served = 0;
        for ms in 0..3_000 {
            let take = |name: &str, group| {
                throttle.take_for(QuotaHolder { name, group: Some(group) }, began + ms * MS)
            };
            let flood = names.iter().filter(|name| take(name, QuotaGroup::Account(1)).is_ok());
            served += flood.count() * usize::from(ms >= 1_000);
            assert_eq!(take("of another account", QuotaGroup::Account(2)), Ok(()));
            for name in ["a", "b", "c"] {
                assert_eq!(take(name, QuotaGroup::FirstAccount), Ok(()));
            }
            if ms % 100 == 0 {
                assert_eq!(take("modest", QuotaGroup::Account(1)), Ok(()));
            }
        }
        assert!((3_800..=4_200).contains(&served), "{served} in two seconds");
    }
}
