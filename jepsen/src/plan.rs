//! The parameters of one run, and the tiers of runs.

use std::fmt;

use clap::{Args, ValueEnum, builder::RangedU64ValueParser};
use fastrand::Rng;
use serde::{Deserialize, Serialize};

use crate::cluster::Seal;
use crate::cluster::topology::Topology;
use crate::fault::Fault;
use crate::workload::Workload;

#[derive(Clone, Copy, Args, Serialize, Deserialize)]
pub(crate) struct Plan {
    #[arg(long, default_value = "register")]
    pub(crate) workload: Workload,
    #[arg(long, default_value = "partition")]
    pub(crate) fault: Fault,
    /// 3 to 7.
    #[arg(long, default_value_t = 5, value_parser = RangedU64ValueParser::<usize>::from(3..=7))]
    pub(crate) nodes: usize,
    /// The nodes of each region, such as 2+2+1, in place of --nodes. The first region is the home region.
    #[arg(long, conflicts_with = "nodes")]
    #[serde(default)]
    pub(crate) topology: Option<Topology>,
    /// The round trip between two regions.
    #[arg(long, default_value_t = 40, requires = "topology")]
    #[serde(default)]
    pub(crate) round_trip_ms: u64,
    /// Connect nodes and clients over IPv6.
    #[arg(long)]
    pub(crate) ipv6: bool,
    #[arg(long, default_value = "hsm")]
    pub(crate) seal: Seal,
    /// How many faults to inject, one after another.
    #[arg(long, default_value_t = 4)]
    pub(crate) rounds: u32,
    /// The source of all choices of the harness.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
}

/// The name of the run's directory.
impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { workload, fault, nodes, round_trip_ms, rounds, seed, .. } = self;
        let nodes = match self.topology {
            Some(topology) => format!("{topology}-nodes-{round_trip_ms}-ms"),
            None => format!("{nodes}-nodes"),
        };
        write!(f, "{workload:?}-{fault:?}-{nodes}-{rounds}-rounds-seed-{seed}")?;
        f.write_str(if self.ipv6 { "-ipv6" } else { "" })?;
        f.write_str(if self.seal == Seal::Operator { "-operator-seal" } else { "" })
    }
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Tier {
    /// Each workload under one fault.
    Short,
    /// Each workload under each fault.
    Soak,
}

impl Tier {
    /// The plans of the tier, with the rounds of `base` and seeds that derive from the seed of `base`.
    pub(crate) fn plans(self, base: Plan) -> Vec<Plan> {
        let (workloads, faults) = (Workload::value_variants(), Fault::value_variants());
        let cells: Vec<(Workload, Fault)> = match self {
            Self::Short => vec![
                (Workload::Register, Fault::PowerLoss),
                (Workload::Rotation, Fault::Combined),
                (Workload::Revocation, Fault::Pause),
                (Workload::Aliases, Fault::Partition),
                (Workload::Membership, Fault::Delay),
                (Workload::Rekeying, Fault::Kill),
                (Workload::KeyStores, Fault::Partition),
            ],
            // In diagonals, so that an unfinished soak has seen all workloads and all faults.
            Self::Soak => (0..workloads.len())
                .flat_map(|shift| workloads.iter().cycle().skip(shift).zip(faults))
                .map(|(workload, fault)| (*workload, *fault))
                .filter(|(workload, fault)| {
                    *workload != Workload::Membership || !fault.needs_regions()
                })
                .collect(),
        };
        let topologies = [Topology::TWO_TWO_ONE, Topology::TWO_ONE, Topology::TWO_TWO];
        let mut topologies = topologies.into_iter().cycle();
        let mut rng = Rng::with_seed(base.seed);
        let plan = |(number, (workload, fault)): (usize, (Workload, Fault))| Plan {
            workload,
            fault,
            nodes: rng.usize(if workload == Workload::Membership { 4..=5 } else { 3..=5 }),
            topology: fault.needs_regions().then(|| topologies.next()).flatten(),
            ipv6: number % 4 == 3,
            seal: if number % 5 == 0 { Seal::Operator } else { Seal::Hsm },
            seed: rng.u64(..1_000_000),
            ..base
        };
        cells.into_iter().enumerate().map(plan).collect()
    }
}
