//! Counters for the metrics of listeners and requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use conclave_api::error::ErrorKind;
use conclave_kms::Action;
use conclave_proto::v1::TrafficPeriod;
use conclave_replica::Histogram;
use conclave_transport::ListenerCounters;
use parking_lot::Mutex;

/// The counters of each listener.
#[derive(Default)]
pub(crate) struct Listeners {
    pub(crate) api: Arc<ListenerCounters>,
    pub(crate) sigv4: Arc<ListenerCounters>,
    pub(crate) xks: Arc<ListenerCounters>,
    pub(crate) peer: Arc<ListenerCounters>,
}

/// The numbers of requests by outcome.
#[derive(Debug, Default)]
pub(crate) struct RequestCounters {
    pub(crate) committed: AtomicU64,
    pub(crate) refused: AtomicU64,
    pub(crate) conflicts: AtomicU64,
    pub(crate) unavailable: AtomicU64,
    pub(crate) outcome_unknown: AtomicU64,
    /// Rejected by the rate limit of the principal.
    pub(crate) throttled: AtomicU64,
    /// Rejected by the SigV4 listener, without a valid signature.
    pub(crate) unauthenticated: AtomicU64,
    /// Failed runs of the node's own backup job.
    pub(crate) backups_failed: AtomicU64,
    pub(crate) times: RequestTimes,
    /// The cluster time of the last request with an alert, by the 12 digits of the statement's account.
    pub(crate) last_alerts_ms: Mutex<BTreeMap<String, u64>>,
}

impl RequestCounters {
    /// Notes the alerts of a committed request.
    pub(crate) fn note_alerts(&self, accounts: Vec<String>, decided_ms: u64) {
        for account in accounts {
            let mut last_alerts_ms = self.last_alerts_ms.lock();
            let last_ms = last_alerts_ms.entry(account).or_default();
            *last_ms = decided_ms.max(*last_ms);
        }
    }

    /// All requests since the start of the process, as a single period.
    pub(crate) fn totals(&self) -> TrafficPeriod {
        let throttled = self.throttled.load(Ordering::Relaxed);
        let mut totals = TrafficPeriod { throttled, ..TrafficPeriod::default() };
        let mut count = |histogram: &Histogram| -> u64 {
            if histogram.is_empty() {
                return 0;
            }
            let counts: Vec<u64> = histogram.buckets().map(|(_, count)| count).collect();
            totals.durations.resize(counts.len(), 0);
            for (total, count) in totals.durations.iter_mut().zip(&counts) {
                *total += count;
            }
            counts.iter().sum()
        };
        for [success, denied, refused, unavailable, unknown, failed] in &self.times.0 {
            totals.succeeded += count(success);
            totals.refused += count(denied) + count(refused);
            totals.failed += count(unavailable) + count(unknown) + count(failed);
        }
        totals
    }
}

/// The values of the label `outcome`.
const OUTCOMES: [&str; 6] = ["success", "denied", "refused", "unavailable", "unknown", "error"];

/// A histogram for each operation and outcome. The table is fixed, so a request takes no lock.
#[derive(Debug)]
pub(crate) struct RequestTimes(Vec<[Histogram; OUTCOMES.len()]>);

impl Default for RequestTimes {
    fn default() -> Self {
        Self(Action::ALL.iter().map(|_| Default::default()).collect())
    }
}

impl RequestTimes {
    /// Counts a request. `error` is `None` after a success.
    pub(crate) fn observe(&self, action: Action, error: Option<ErrorKind>, duration: Duration) {
        let Some([success, denied, refused, unavailable, unknown, failed]) =
            self.0.get(action as usize)
        else {
            return;
        };
        let histogram = match error {
            None => success,
            Some(ErrorKind::PermissionDenied | ErrorKind::Unauthenticated) => denied,
            Some(ErrorKind::Unavailable) => unavailable,
            Some(ErrorKind::OutcomeUnknown) => unknown,
            Some(ErrorKind::Internal) => failed,
            Some(_) => refused,
        };
        histogram.observe(duration);
    }

    /// The operation, the outcome and the histogram of each combination that has occurred.
    pub(crate) fn each(&self) -> impl Iterator<Item = (&'static str, &'static str, &Histogram)> {
        let all = Action::ALL.iter().flat_map(|&action| {
            let row = self.0.get(action as usize).into_iter().flatten();
            OUTCOMES
                .into_iter()
                .zip(row)
                .map(move |(outcome, times)| (action.name(), outcome, times))
        });
        all.filter(|(.., times)| !times.is_empty())
    }
}
