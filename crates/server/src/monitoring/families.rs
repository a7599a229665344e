//! Metrics with labels, as copies of their values at the time of a scrape.
//!
//! A family without series still has its `# TYPE` line, so a scrape always lists all names.

use std::fmt;
use std::time::Duration;

use conclave_replica::Histogram;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

/// The names and values of the labels of one series. The encoder does not escape the values, so a
/// value must never come from a client.
pub(super) type Labels = Vec<(&'static str, String)>;

pub(super) fn label(name: &'static str, value: impl ToString) -> Labels {
    vec![(name, value.to_string())]
}

/// Registers a gauge with any number of series. `name` ends with the unit.
pub(super) fn gauges<V: TryInto<i64>>(
    registry: &mut Registry,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = (Labels, V)>,
) {
    let copy =
        |(labels, value): (_, V)| (labels, Value::Gauge(value.try_into().unwrap_or(i64::MAX)));
    registry.register(
        name,
        help,
        MetricFamily(MetricType::Gauge, series.into_iter().map(copy).collect()),
    );
}

/// Registers a counter with any number of series. The encoder appends `_total` to `name`.
pub(super) fn counters(
    registry: &mut Registry,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = (Labels, u64)>,
) {
    let series = series.into_iter().map(|(labels, count)| (labels, Value::Counter(count)));
    registry.register(name, help, MetricFamily(MetricType::Counter, series.collect()));
}

/// Registers a gauge without labels. `None` leaves out the series. `name` ends with the unit.
pub(super) fn optional_gauge(
    registry: &mut Registry,
    name: &str,
    help: &str,
    value: Option<impl TryInto<i64>>,
) {
    gauges(registry, name, help, value.map(|value| (Labels::new(), value)));
}

/// Registers a gauge of durations with any number of series. `name` ends with `_seconds`.
pub(super) fn durations(
    registry: &mut Registry,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = (Labels, Duration)>,
) {
    let series = series.into_iter().map(|(labels, time)| (labels, Value::Duration(time)));
    registry.register(name, help, MetricFamily(MetricType::Gauge, series.collect()));
}

/// Registers a histogram with any number of series. `name` ends with `_seconds`.
pub(super) fn histograms<'a>(
    registry: &mut Registry,
    name: &str,
    help: &str,
    series: impl IntoIterator<Item = (Labels, &'a Histogram)>,
) {
    let copy = |(labels, times): (_, &Histogram)| {
        let (sum, buckets) = (times.sum().as_secs_f64(), times.buckets().collect());
        (labels, Value::Histogram { sum, buckets })
    };
    let series = series.into_iter().map(copy).collect();
    registry.register(name, help, MetricFamily(MetricType::Histogram, series));
}

#[derive(Debug)]
struct MetricFamily(MetricType, Vec<(Labels, Value)>);

#[derive(Debug)]
enum Value {
    Counter(u64),
    Gauge(i64),
    Duration(Duration),
    Histogram { sum: f64, buckets: Vec<(f64, u64)> },
}

impl EncodeMetric for MetricFamily {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for (labels, value) in &self.1 {
            match labels.is_empty() {
                true => value.encode(&mut encoder)?,
                false => value.encode(&mut encoder.encode_family(labels)?)?,
            }
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        self.0
    }
}

impl Value {
    fn encode(&self, encoder: &mut MetricEncoder<'_>) -> fmt::Result {
        match self {
            Self::Counter(count) => encoder.encode_counter::<NoLabelSet, _, u64>(count, None),
            Self::Gauge(value) => encoder.encode_gauge(value),
            Self::Duration(time) => encoder.encode_gauge(&time.as_secs_f64()),
            Self::Histogram { sum, buckets } => {
                let count = buckets.iter().map(|(_, count)| count).sum();
                encoder.encode_histogram::<NoLabelSet>(*sum, count, buckets, None)
            }
        }
    }
}
