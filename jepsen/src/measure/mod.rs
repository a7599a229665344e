//! Measurements of availability. Runs judge behaviour; only the measurements judge times.

mod distance;
mod kills;
mod partitions;
pub(crate) mod probe;

use std::path::Path;

use anyhow::Result;
use clap::Subcommand;

#[derive(Subcommand)]
pub(crate) enum Measurement {
    /// Latency and elections with distant nodes.
    Distance {
        #[arg(long, value_delimiter = ',', default_value = "3,5")]
        nodes: Vec<usize>,
        #[arg(long, value_delimiter = ',', default_value = "20,110,150,300")]
        round_trips_ms: Vec<u64>,
    },
    /// Outages and health reports under each shape of partition.
    Partitions {
        #[arg(long, value_delimiter = ',', default_value = "3,4,5")]
        nodes: Vec<usize>,
    },
    /// The time from a kill of the leader to the next success.
    Failover {
        #[arg(long, default_value_t = 200)]
        kills: usize,
    },
    /// The served share of 100 ms windows, while one node of five is down for 10 of every 30 seconds.
    Churn {
        #[arg(long, default_value_t = 20)]
        kills: u32,
    },
}

impl Measurement {
    /// Prints the results as Markdown.
    ///
    /// # Errors
    /// If a result misses its limit, or the cluster does not recover.
    pub(crate) fn run(self, conclave: &Path, logs: &Path) -> Result<()> {
        let start = |nodes| probe::start_cluster(conclave, logs, nodes);
        match self {
            Self::Distance { nodes, round_trips_ms } => {
                distance::measure(nodes.into_iter().map(start), &round_trips_ms)
            }
            Self::Partitions { nodes } => partitions::measure(nodes.into_iter().map(start)),
            Self::Failover { kills } => kills::failover(start(3)?, kills),
            Self::Churn { kills } => kills::churn(start(5)?, kills),
        }
    }
}
