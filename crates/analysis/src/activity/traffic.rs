//! Sums the requests of all nodes, period by period.

use std::collections::BTreeMap;

use conclave_proto::v1::{NodeActivity, TrafficPeriod};
use serde::Serialize;

/// Limits the work for a report with absurd figures.
const PERIODS_MAX: u32 = 120;
/// The upper bound of a node's last bucket.
const UNBOUNDED: u64 = u64::MAX;

/// The requests of a span of time. A client's retry counts as another request.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct Traffic {
    /// The start of the first period.
    pub from_ms: u64,
    /// The newest sample, which lies within the last period.
    pub until_ms: u64,
    /// The length of each period.
    pub period_ms: u64,
    /// Oldest first, including idle periods.
    pub periods: Vec<Period>,
    /// Of all periods and nodes.
    pub total: Figures,
    /// Of all periods, for each node that reports.
    pub nodes: BTreeMap<String, Figures>,
}

/// The requests of all nodes in one period.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct Period {
    /// Cluster time.
    pub start_ms: u64,
    /// In JSON, these are fields of the period.
    #[serde(flatten)]
    pub figures: Figures,
}

/// The numbers of requests, and their durations within the node.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct Figures {
    /// With any outcome.
    pub requests: u64,
    /// Denied, or refused for the caller's fault.
    pub refused: u64,
    /// Beyond a rate limit.
    pub throttled: u64,
    /// Failed for the cluster's fault.
    pub failed: u64,
    /// The median, interpolated within its bucket as in Prometheus. `None` without durations.
    pub p50_ms: Option<f64>,
    /// The 99th percentile, estimated likewise.
    pub p99_ms: Option<f64>,
}

/// Figures that can still be added to.
#[derive(Default)]
struct RequestSum {
    figures: Figures,
    /// The number of durations, by the upper bound of their bucket in microseconds.
    buckets: BTreeMap<u64, u64>,
}

impl Traffic {
    /// Covers the time that every report covers, up to the newest sample. `None` without a report.
    pub(super) fn sum(reports: &[(&str, &NodeActivity)]) -> Option<Self> {
        let all = || reports.iter().map(|(_, report)| *report);
        let until_ms = all().map(|it| it.sampled_ms).max()?;
        let period_ms = u64::from(all().map(|it| it.period_ms).max()?.max(1));
        let count = u64::from(all().map(|it| it.periods_kept).min()?.clamp(1, PERIODS_MAX));
        let last_ms = until_ms - until_ms % period_ms;
        let from_ms = last_ms.saturating_sub((count - 1) * period_ms);
        let mut periods: BTreeMap<u64, RequestSum> = (0..=(last_ms - from_ms) / period_ms)
            .map(|number| (from_ms + number * period_ms, RequestSum::default()))
            .collect();
        let mut total = RequestSum::default();
        let mut nodes = BTreeMap::new();
        for (name, report) in reports {
            let mut of_node = RequestSum::default();
            for period in &report.periods {
                let start_ms = period.start_ms - period.start_ms % period_ms;
                let Some(of_period) = periods.get_mut(&start_ms) else { continue };
                for sum in [of_period, &mut of_node, &mut total] {
                    sum.add(period, &report.duration_bounds_us);
                }
            }
            nodes.insert((*name).to_owned(), of_node.finish());
        }
        let periods =
            periods.into_iter().map(|(start_ms, sum)| Period { start_ms, figures: sum.finish() });
        let periods = periods.collect();
        Some(Self { from_ms, until_ms, period_ms, periods, total: total.finish(), nodes })
    }
}

impl RequestSum {
    fn add(&mut self, period: &TrafficPeriod, bounds_us: &[u64]) {
        let add = |sum: &mut u64, count: u64| *sum = sum.saturating_add(count);
        for count in [period.succeeded, period.refused, period.throttled, period.failed] {
            add(&mut self.figures.requests, count);
        }
        add(&mut self.figures.refused, period.refused);
        add(&mut self.figures.throttled, period.throttled);
        add(&mut self.figures.failed, period.failed);
        for (bound_us, count) in bounds_us.iter().chain([&UNBOUNDED]).zip(&period.durations) {
            add(self.buckets.entry(*bound_us).or_default(), *count);
        }
    }

    fn finish(self) -> Figures {
        Figures { p50_ms: self.quantile_ms(0.5), p99_ms: self.quantile_ms(0.99), ..self.figures }
    }

    fn quantile_ms(&self, quantile: f64) -> Option<f64> {
        let mut rank = quantile * self.buckets.values().map(|count| *count as f64).sum::<f64>();
        let mut lower_us = 0.0;
        for (&bound_us, &count) in &self.buckets {
            let upper_us = if bound_us == UNBOUNDED { lower_us } else { bound_us as f64 };
            if count > 0 && rank <= count as f64 {
                return Some((lower_us + (upper_us - lower_us) * rank / count as f64) / 1e3);
            }
            rank -= count as f64;
            lower_us = upper_us;
        }
        None
    }
}
