//! Finds the *repeats* in the log: the further attempts of a request whose answer was late or lost.
//!
//! An entry has no digest of the request's data, and the caller chooses the request id and the mark
//! of a retry. So the log cannot prove a repeat. A repeat must agree in all that the entry has, a
//! request has only a few, and every count shows its repeats beside it.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, Hash, Hasher, RandomState};

use conclave_proto::audit::Entry;

use crate::parameters::{ALERT, PROXY_ADDRESS, is_key_version};

/// Covers the retries of the client (30 s), also behind an agent that an SDK calls again.
pub const WINDOW_MS: u64 = 120_000;
/// One attempt at each node of a cluster of five. A further attempt counts as a new request.
const REPEATS_MAX: u8 = 4;
/// The requests in memory, about 35 MB.
pub const REQUESTS_MAX: usize = 500_000;

/// A fold over entries in the order of the log, forwards or backwards.
#[derive(Clone, Debug, Default)]
pub struct RepeatDetector {
    /// Has a random key, so that callers cannot choose collisions.
    hasher: RandomState,
    /// By digest.
    requests: HashMap<u64, Attempts>,
    /// The digests and the times of `requests`, in the order of their arrival.
    arrivals: VecDeque<(u64, u64)>,
    /// The time of the last request that was forgotten for lack of room.
    evicted_ms: Option<u64>,
    /// The retries whose earlier attempt may have been forgotten for lack of room.
    doubtful: u64,
}

#[derive(Clone, Copy, Debug)]
struct Attempts {
    time_ms: u64,
    repeats: u8,
    /// Whether an entry lacks the mark of a retry. A retry can overtake the first attempt.
    has_first: bool,
}

/// All that a detector needs of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Fingerprint {
    pub(crate) digest: u64,
    pub(crate) time_ms: u64,
    /// Whether the entry lacks the mark of a retry.
    pub(crate) is_first: bool,
}

impl RepeatDetector {
    /// Takes the next entry, and tells whether an earlier entry stands for the same request.
    pub fn is_repeat(&mut self, entry: &Entry) -> bool {
        self.fingerprint(entry).is_some_and(|entry| self.push(entry))
    }

    /// `None` for an entry without a request. Only the fingerprints of one detector are comparable.
    pub(crate) fn fingerprint(&self, entry: &Entry) -> Option<Fingerprint> {
        let is_first = entry.retry_of.is_empty();
        (!entry.request_id.is_empty()).then(|| Fingerprint {
            digest: self.digest(entry),
            time_ms: entry.time_ms,
            is_first,
        })
    }

    /// Whether a recent retry may have overtaken its first attempt.
    pub(crate) fn awaits_attempt(&self, now_ms: u64) -> bool {
        self.requests.values().any(|it| !it.has_first && it.time_ms.abs_diff(now_ms) <= WINDOW_MS)
    }

    /// Like [`Self::is_repeat`].
    pub(crate) fn push(&mut self, entry: Fingerprint) -> bool {
        let is_near = |time_ms: u64| time_ms.abs_diff(entry.time_ms) <= WINDOW_MS;
        while let Some(&(digest, time_ms)) = self.arrivals.front()
            && (!is_near(time_ms) || self.arrivals.len() >= REQUESTS_MAX)
        {
            self.evicted_ms = Some(time_ms).filter(|ms| is_near(*ms)).or(self.evicted_ms);
            self.arrivals.pop_front();
            self.requests.remove(&digest);
        }
        let Fingerprint { digest, is_first, .. } = entry;
        if let Some(earlier) = self.requests.get_mut(&digest)
            && is_near(earlier.time_ms)
            && earlier.repeats < REPEATS_MAX
            && !(is_first && earlier.has_first)
        {
            earlier.repeats += 1;
            earlier.has_first |= is_first;
            return true;
        }
        let attempts = Attempts { time_ms: entry.time_ms, repeats: 0, has_first: is_first };
        if self.requests.insert(digest, attempts).is_none() {
            self.arrivals.push_back((digest, entry.time_ms));
            self.doubtful += u64::from(!is_first && self.evicted_ms.is_some_and(is_near));
        }
        false
    }

    /// A sentence if repeats may have counted as requests.
    pub fn note(&self) -> Option<String> {
        (self.doubtful > 0).then(|| {
            format!(
                "The log is too busy to match every retry with its first attempt, so up to {} requests may count twice.",
                self.doubtful
            )
        })
    }

    /// Covers the caller, the request and the outcome, but not the way to the node, nor the key's
    /// version or an alert, which can change between two attempts.
    fn digest(&self, entry: &Entry) -> u64 {
        let mut hasher = self.hasher.build_hasher();
        let Entry { request_id, principal, certificate_serial, access_key_id, action, .. } = entry;
        [request_id, principal, certificate_serial, access_key_id, action].hash(&mut hasher);
        entry.outcome.hash(&mut hasher);
        entry.resources.hash(&mut hasher);
        entry.encryption_context.len().hash(&mut hasher);
        let parameters = entry.parameters.iter().filter(|pair| {
            pair.name != PROXY_ADDRESS && pair.name != ALERT && !is_key_version(pair)
        });
        for pair in entry.encryption_context.iter().chain(parameters) {
            [&pair.name, &pair.value].hash(&mut hasher);
        }
        entry.checks.iter().for_each(|check| check.resource.hash(&mut hasher));
        hasher.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_log_fits_into_memory_and_says_what_it_could_not_match() {
        let first = |id: usize| Entry { request_id: id.to_string(), ..Entry::default() };
        let retry = |id: usize| Entry { retry_of: id.to_string(), ..first(id) };
        let mut detector = RepeatDetector::default();
        assert!((0..=REQUESTS_MAX).all(|id| !detector.is_repeat(&first(id))));
        assert_eq!(detector.requests.len(), REQUESTS_MAX);
        assert!(detector.is_repeat(&retry(REQUESTS_MAX)) && detector.note().is_none());
        assert!(!detector.is_repeat(&retry(0)));
        assert!(detector.note().unwrap().contains("up to 1 requests"));

        detector.is_repeat(&Entry { time_ms: WINDOW_MS + 1, ..retry(1) });
        assert_eq!([detector.requests.len(), detector.arrivals.len()], [1, 1]);
        assert_eq!(detector.doubtful, 1);
    }
}
