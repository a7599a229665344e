//! What a scenario gets, and what the scenario reports.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::cluster::topology::{HOME, Placement};
use crate::cluster::{Cluster, Setup};
use crate::measure::probe::{default_setup, start_with_key};
use crate::system::retry;

/// The round trips between regions of one continent, and between continents.
pub(super) const NEAR: Duration = Duration::from_millis(40);
pub(super) const FAR: Duration = Duration::from_millis(150);
pub(super) const CLIENTS: usize = 16;
/// The region of the standbys.
pub(super) const AWAY: usize = HOME + 1;

/// One run of a scenario.
pub(super) struct Job {
    /// Rounds, pairs, seconds or keys, as the scenario defines.
    pub(super) count: u32,
    /// A short run has less load, and judges no times.
    pub(super) is_short: bool,
    /// The head of the table, separated by ` | `.
    pub(super) columns: String,
    /// The cells of each row, and whether the row meets its limits.
    pub(super) rows: Vec<(String, bool)>,
    pub(super) conclave: PathBuf,
    pub(super) logs: PathBuf,
    name: String,
}

impl Job {
    pub(super) fn new(
        name: &str,
        conclave: &Path,
        logs: &Path,
        count: u32,
        is_short: bool,
    ) -> Self {
        let (name, conclave, logs) = (name.to_owned(), conclave.to_owned(), logs.to_owned());
        Self { count, is_short, columns: String::new(), rows: Vec::new(), name, conclave, logs }
    }

    /// Starts a cluster with the key of the probes, and with the leader at home.
    pub(super) fn start(&self, placement: Placement, round_trip: Duration) -> Result<Cluster> {
        let Placement { topology, goal } = placement;
        let logs = self.logs.join(format!("{topology}-{goal}"));
        let mut cluster = start_with_key(Setup {
            nodes: topology.nodes(),
            placement: Some(placement),
            // A promotion keeps the old files beside the new files.
            disk_gib: 4,
            ..default_setup(&self.conclave, &logs)
        })?;
        cluster.network.set_distance(round_trip)?;
        wait_for_leader_at_home(&cluster)?;
        Ok(cluster)
    }

    /// Whether a time is acceptable. A short run accepts every time.
    pub(super) fn accepts(&self, time: Duration, limit: Duration) -> bool {
        self.is_short || time <= limit
    }

    /// Prints a line of progress.
    pub(super) fn note(&self, text: &str) {
        println!("{}: {text}", self.name);
    }
}

/// Returns the index of the leader.
pub(super) fn wait_for_leader_at_home(cluster: &Cluster) -> Result<usize> {
    retry(|| {
        let leader = cluster.leader()?;
        ensure!(cluster.nodes_in(HOME).contains(&leader), "the leader is not at home");
        Ok(leader)
    })
}
