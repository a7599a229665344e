//! The scenarios with regions. Each scenario starts its own clusters, and ends with a table.

mod disaster;
mod fencing;
mod job;
mod large;
mod latency;
mod load;
mod outage;
mod promotion;
mod standby;

use std::path::Path;
use std::time::Instant;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

use self::job::Job;
use crate::measure::probe::Table;

/// With more than three busy scenarios at a time, debug builds starve on two cores, and lose their quorum. The fourth lane
/// has a scenario that spends most of its time waiting for a name server.
const SHORT_LANES: usize = 4;

/// The scenarios to run, and their size.
#[derive(Args)]
pub(crate) struct Selection {
    /// All scenarios by default.
    scenarios: Vec<Scenario>,
    /// One short round of each scenario, without limits for times. Suits a debug build.
    #[arg(long)]
    short: bool,
    /// Replaces the count of the scenarios.
    #[arg(long, requires = "scenarios", value_parser = clap::value_parser!(u32).range(1..))]
    count: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Scenario {
    /// 2+2+1: each region is killed and cut off 10 times, and drilled.
    Outage,
    /// 2+1: 20 promotions, each with a failback.
    Promotion,
    /// 2+2: 20 promotions, each with a failback.
    Lossless,
    /// 2+1: the old majority is watched for 120 seconds after a promotion, in three situations.
    Fencing,
    /// 2+1: 8 times, the home region is lost with its name server. A promotion, a failback and a restore follow.
    Disaster,
    /// 2+1 against a local cluster: 20 pairs of measurements of Encrypt.
    Home,
    /// Each topology at each distance: 4 seconds of Encrypt.
    Distance,
    /// 1+1+1: 4 seconds of Encrypt beside the leader, and a client that starts at the slowest node.
    Leader,
    /// 2+1: a promotion with 100,000 keys, and ten times as many audit entries.
    Large,
}

impl Selection {
    /// Prints the results as Markdown.
    ///
    /// # Errors
    /// If a scenario fails, or misses a limit.
    pub(crate) fn run(self, conclave: &Path, logs: &Path) -> Result<()> {
        let (waiting, busy): (Vec<Scenario>, Vec<Scenario>) = Scenario::value_variants()
            .iter()
            .filter(|it| self.scenarios.is_empty() || self.scenarios.contains(it))
            .partition(|it| it.mostly_waits());
        let runtime = tokio::runtime::Handle::current();
        let run_each = |scenarios: &[Scenario]| -> Vec<Scenario> {
            let _entered = runtime.enter();
            scenarios.iter().copied().filter(|it| !self.passes(*it, conclave, logs)).collect()
        };
        let mut lanes: Vec<Vec<Scenario>> = Vec::new();
        let mut failed = Vec::new();
        if self.short {
            lanes.resize(SHORT_LANES, Vec::new());
            waiting.iter().chain(&busy).for_each(|it| lanes[it.short_lane()].push(*it));
        } else {
            lanes.extend(waiting.iter().map(|it| vec![*it]));
            failed = run_each(&busy);
        }
        std::thread::scope(|scope| {
            let threads: Vec<_> = lanes.iter().map(|lane| scope.spawn(|| run_each(lane))).collect();
            for (thread, lane) in threads.into_iter().zip(&lanes) {
                failed.extend(thread.join().unwrap_or_else(|_| lane.clone()));
            }
        });
        let failed: Vec<_> = failed.into_iter().map(Scenario::name).collect();
        ensure!(
            failed.is_empty(),
            "failed: {}; the logs are in {}",
            failed.join(" "),
            logs.display()
        );
        Ok(())
    }

    fn passes(&self, scenario: Scenario, conclave: &Path, logs: &Path) -> bool {
        let (name, began) = (scenario.name(), Instant::now());
        let (short_count, full_count) = scenario.counts();
        let count = self.count.unwrap_or(if self.short { short_count } else { full_count });
        let mut job = Job::new(&name, conclave, &logs.join(&name), count, self.short);
        let finished = match scenario {
            Scenario::Outage => outage::run(&mut job),
            Scenario::Promotion => promotion::run_two_one(&mut job),
            Scenario::Lossless => promotion::run_two_two(&mut job),
            Scenario::Fencing => fencing::run(&mut job),
            Scenario::Disaster => disaster::run(&mut job),
            Scenario::Home => latency::compare_with_local(&mut job),
            Scenario::Distance => latency::measure_topologies(&mut job),
            Scenario::Leader => latency::measure_beside_leader(&mut job),
            Scenario::Large => large::run(&mut job),
        };
        // The lock keeps the lines of other scenarios out of the table.
        let _stdout = std::io::stdout().lock();
        println!();
        let result = finished.and_then(|()| {
            let mut table = Table::new(&job.columns);
            job.rows.iter().for_each(|(cells, is_met)| table.row(cells, *is_met));
            table.finish()
        });
        let verdict = match &result {
            Ok(()) if self.short => "passed, without limits for times".to_owned(),
            Ok(()) => "passed".to_owned(),
            Err(error) => format!("FAILED: {error:#}"),
        };
        println!("\n{name}, count {count}, {} s: {verdict}\n", began.elapsed().as_secs());
        result.is_ok()
    }
}

impl Scenario {
    fn name(self) -> String {
        self.to_possible_value().expect("no variant is skipped").get_name().to_owned()
    }

    /// The short count and the full count.
    fn counts(self) -> (u32, u32) {
        match self {
            Self::Outage => (1, 10),
            Self::Promotion | Self::Lossless | Self::Home => (1, 20),
            Self::Fencing => (2, 120),
            Self::Disaster => (1, disaster::VARIANTS),
            Self::Distance | Self::Leader => (1, 4),
            Self::Large => (20, 100_000),
        }
    }

    /// Splits the short scenarios into lanes of about the same duration.
    fn short_lane(self) -> usize {
        match self {
            Self::Outage | Self::Distance | Self::Leader => 0,
            Self::Promotion | Self::Lossless => 1,
            Self::Fencing | Self::Home | Self::Large => 2,
            Self::Disaster => 3,
        }
    }

    /// Whether the scenario has a light load and limits of whole seconds. Such scenarios run side by side.
    fn mostly_waits(self) -> bool {
        matches!(
            self,
            Self::Outage | Self::Promotion | Self::Lossless | Self::Fencing | Self::Disaster
        )
    }
}
