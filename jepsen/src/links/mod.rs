//! The measurements between two linked domains.

mod domains;
mod encrypt;
mod pass;
mod rotation;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;

use self::domains::Domains;
use crate::measure::probe::Table;

const ROUND_TRIP: Duration = Duration::from_millis(150);
/// The limit for the median of the rounds' ratios.
const RATIO_MAX: f64 = 1.10;
const ROTATION_MAX: Duration = Duration::from_secs(2);
const PASS_MAX: Duration = Duration::from_secs(60);

/// The size of the measurements.
#[derive(Args)]
pub(crate) struct Options {
    /// Small counts, without limits for times. Suits a debug build.
    #[arg(long)]
    short: bool,
    /// Replaces the number of keys in the full pass.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    keys: Option<u32>,
}

struct Counts {
    rounds: usize,
    clients: usize,
    rotations: usize,
    keys: u32,
}

impl Counts {
    const SHORT: Self = Self { rounds: 1, clients: 2, rotations: 2, keys: 40 };
    const FULL: Self = Self { rounds: 20, clients: 16, rotations: 20, keys: 10_000 };
}

impl Options {
    /// Prints the results as Markdown, each row as soon as the row is measured.
    ///
    /// # Errors
    /// If a call fails, or a measurement misses its limit.
    pub(crate) fn run(self, conclave: &Path, logs: &Path) -> Result<()> {
        let began = Instant::now();
        let result = self.measure(conclave, logs);
        result.with_context(|| format!("the logs are in {}", logs.display()))?;
        let remark = if self.short { ", without limits for times" } else { "" };
        println!("\nlinks, {} s: passed{remark}", began.elapsed().as_secs());
        Ok(())
    }

    fn measure(&self, conclave: &Path, logs: &Path) -> Result<()> {
        let counts = if self.short { Counts::SHORT } else { Counts::FULL };
        let mut domains = Domains::start(conclave, logs)?;
        domains.set_distance(ROUND_TRIP)?;
        let mut table = Table::new("two domains of three nodes, 150 ms apart | result");
        let mut row = |cells: String, is_met: bool| table.row(&cells, self.short || is_met);

        for side in encrypt::compare(&domains, conclave, logs, counts.rounds, counts.clients)? {
            let [low, median, high] = side.ratio_quartiles;
            let cells = format!(
                "Encrypt {}, {} rounds | p50 {:.2} ms, p99 {:.1} ms, ratio {median:.3} (quartiles {low:.3} to {high:.3})",
                side.name, counts.rounds, side.p50_ms, side.p99_ms
            );
            row(cells, !side.is_linked || median <= RATIO_MAX);
        }

        let times = rotation::measure(&domains, counts.rotations)?;
        for (place, mut times) in ["the primary", "both copies"].into_iter().zip(times) {
            times.sort_unstable();
            let (median, longest) = (times[times.len() / 2], times[times.len() - 1]);
            let cells = format!(
                "{} rotations, until current at {place} | median {} ms, longest {} ms",
                times.len(),
                median.as_millis(),
                longest.as_millis()
            );
            row(cells, longest <= ROTATION_MAX);
        }

        let keys = self.keys.unwrap_or(counts.keys);
        domains.set_distance(Duration::ZERO)?;
        pass::fill(&domains, keys)?;
        domains.set_distance(ROUND_TRIP)?;
        let took = pass::measure(&domains, keys)?;
        let cells = format!("a full pass over {keys} keys | {:.1} s", took.as_secs_f64());
        row(cells, took <= PASS_MAX);
        table.finish()
    }
}
