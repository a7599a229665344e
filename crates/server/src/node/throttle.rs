//! Rate limits for each principal at this node.
//!
//! Each principal has a token bucket. As in the generic cell rate algorithm (ITU-T I.371), the only
//! state is the time at which the bucket is full again. Rejections are counted and audited as a
//! summary once a minute, so a caller cannot fill the disks with denials.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

/// The limit on separate buckets. Further principals share a bucket. Full buckets without unaudited
/// rejections are evicted.
const PRINCIPALS_MAX: usize = 4_096;
/// The limit on refused attempts to unseal, because each refusal writes an audit entry.
const UNSEALS_BURST: u32 = 60;
const UNSEALS_PER_SECOND: u32 = 1;
/// The limit on audited refusals of tokens, which anybody can cause at a public issuer.
const STRANGERS_BURST: u32 = 20;
const STRANGERS_INTERVAL: Duration = Duration::from_secs(30);
/// The principal of the shared bucket: no principal can have this name.
const OTHERS: &str = "(others)";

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
    pub(crate) fn new(requests_per_second: u32, burst: u32) -> Self {
        Self {
            requests: Throttle::new(requests_per_second, burst),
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
    buckets: Mutex<Buckets>,
}

#[derive(Default)]
struct Buckets {
    by_principal: HashMap<String, Bucket>,
    others: Bucket,
}

#[derive(Clone, Copy, Default)]
struct Bucket {
    /// When the bucket is full again. `None` or a past time means full.
    full_at: Option<Instant>,
    /// The number of rejections since the last audit entry.
    unaudited: u64,
}

impl Throttle {
    pub(crate) fn new(per_second: u32, burst: u32) -> Self {
        let per_request = Duration::from_secs(1) / per_second.max(1);
        Self { per_request, burst: per_request * burst.max(1), buckets: Mutex::default() }
    }

    pub(crate) fn for_unsealing() -> Self {
        Self::new(UNSEALS_PER_SECOND, UNSEALS_BURST)
    }

    pub(crate) fn for_strangers() -> Self {
        let per_request = STRANGERS_INTERVAL;
        Self { per_request, burst: per_request * STRANGERS_BURST, buckets: Mutex::default() }
    }

    /// Charges a request to the principal's bucket.
    ///
    /// # Errors
    /// The time to wait, if the bucket is empty.
    pub(crate) fn take(&self, principal: &str, now: Instant) -> Result<(), Duration> {
        let mut buckets = self.buckets();
        let bucket = buckets.get_or_insert(principal, now);
        let full_at = bucket.full_at.filter(|at| *at > now).unwrap_or(now) + self.per_request;
        let filling = full_at.duration_since(now);
        if filling > self.burst {
            bucket.unaudited += 1;
            return Err(filling - self.burst);
        }
        bucket.full_at = Some(full_at);
        Ok(())
    }

    /// Refunds a successful request.
    pub(crate) fn put_back(&self, principal: &str, now: Instant) {
        let mut buckets = self.buckets();
        let bucket = buckets.get_or_insert(principal, now);
        bucket.full_at = bucket.full_at.and_then(|at| at.checked_sub(self.per_request));
    }

    /// The number of unaudited rejections, by principal.
    pub(crate) fn unaudited(&self) -> Vec<(String, u64)> {
        let buckets = self.buckets();
        let others = (OTHERS.to_owned(), buckets.others.unaudited);
        let counts =
            buckets.by_principal.iter().map(|(name, bucket)| (name.clone(), bucket.unaudited));
        counts.chain([others]).filter(|(_, unaudited)| *unaudited > 0).collect()
    }

    /// Subtracts `count` rejections after the commit of their audit entry.
    pub(crate) fn mark_audited(&self, principal: &str, count: u64) {
        let mut buckets = self.buckets();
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

impl Buckets {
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
        assert_eq!(throttle.buckets().by_principal.len(), 1, "full ones gave way");
    }
}
