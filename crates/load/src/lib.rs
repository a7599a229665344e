//! A closed-loop load generator: each client sends its next request when the previous request ends.
//!
//! `conclave bench` and `scripts/compare` share the generator, to get comparable results.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;

/// Requests during the warm-up are not counted.
const WARM_UP: Duration = Duration::from_secs(1);
/// Prevents a busy loop against a cluster that refuses requests at once.
const DELAY_AFTER_ERROR: Duration = Duration::from_millis(10);

/// A client that repeats one operation.
pub trait LoadClient: Send + 'static {
    /// Performs the operation once. The error is a message for the report.
    fn call(&mut self) -> impl Future<Output = Result<(), String>> + Send;
}

/// The successful requests that began and ended within the measured period, and the failed requests
/// that overlap the period. A request to a dead node can outlast the whole period.
#[derive(Default)]
pub struct Measurement {
    /// The number of failed requests.
    pub errors: u64,
    /// The first error of an arbitrary client.
    pub first_error: Option<String>,
    /// The latencies of the successful requests, sorted by [`measure`].
    latencies_us: Vec<u32>,
    /// The successful requests that ended within the period, whenever they began.
    completions: u64,
    duration: Duration,
}

impl Measurement {
    /// The number of successful requests.
    pub fn successes(&self) -> usize {
        self.latencies_us.len()
    }

    /// The throughput of successful requests.
    pub fn ops_per_second(&self) -> f64 {
        self.successes() as f64 / self.duration.as_secs_f64().max(f64::EPSILON)
    }

    /// Like [`Self::ops_per_second`], with the requests that began during the warm-up. The
    /// difference matters if a request takes a large part of the period.
    pub fn completions_per_second(&self) -> f64 {
        self.completions as f64 / self.duration.as_secs_f64().max(f64::EPSILON)
    }

    /// The latency at a `quantile` between 0 and 1, or 0 if no request succeeded.
    pub fn quantile_us(&self, quantile: f64) -> u32 {
        let last = self.latencies_us.len().saturating_sub(1);
        let index = (last as f64 * quantile).round() as usize;
        self.latencies_us.get(index).copied().unwrap_or_default()
    }
}

/// Runs all clients concurrently for one second of warm-up plus `duration`.
pub async fn measure(clients: Vec<impl LoadClient>, duration: Duration) -> Measurement {
    let start = Instant::now() + WARM_UP;
    let mut tasks = JoinSet::new();
    for client in clients {
        tasks.spawn(run_client(client, start, start + duration));
    }
    let mut total = Measurement { duration, ..Measurement::default() };
    for part in tasks.join_all().await {
        total.latencies_us.extend(part.latencies_us);
        total.completions += part.completions;
        total.errors += part.errors;
        total.first_error = total.first_error.or(part.first_error);
    }
    total.latencies_us.sort_unstable();
    total
}

async fn run_client(mut client: impl LoadClient, start: Instant, end: Instant) -> Measurement {
    let mut measurement = Measurement::default();
    loop {
        let sent = Instant::now();
        if sent >= end {
            return measurement;
        }
        let outcome = client.call().await;
        let done = Instant::now();
        measurement.completions += u64::from(outcome.is_ok() && (start..=end).contains(&done));
        match outcome {
            Ok(()) if sent < start || done > end => {}
            Err(_) if done < start => tokio::time::sleep(DELAY_AFTER_ERROR).await,
            Ok(()) => {
                let latency_us = done.duration_since(sent).as_micros();
                measurement.latencies_us.push(u32::try_from(latency_us).unwrap_or(u32::MAX));
            }
            Err(error) => {
                measurement.errors += 1;
                measurement.first_error.get_or_insert(error);
                tokio::time::sleep(DELAY_AFTER_ERROR).await;
            }
        }
    }
}
