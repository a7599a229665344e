//! How the nodes are spread over regions.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use anyhow::{Error, Result, ensure};
use serde::{Deserialize, Serialize};

/// The names of the regions, by index.
pub(crate) const REGIONS: [&str; 3] = ["frankfurt", "paris", "dublin"];
/// The index of the home region.
pub(crate) const HOME: usize = 0;

/// The number of nodes in each region, written like `2+2+1`. The nodes are numbered region by region.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Topology {
    /// The unused regions at the end have no nodes.
    sizes: [usize; REGIONS.len()],
}

/// The regions of a cluster, and the survival goal of its domain.
#[derive(Clone, Copy)]
pub(crate) struct Placement {
    pub(crate) topology: Topology,
    /// The value of `--survive`.
    pub(crate) goal: &'static str,
}

impl Topology {
    pub(crate) const ONE_REGION: Self = Self { sizes: [3, 0, 0] };
    pub(crate) const ONE_ONE_ONE: Self = Self { sizes: [1, 1, 1] };
    pub(crate) const TWO_TWO_ONE: Self = Self { sizes: [2, 2, 1] };
    pub(crate) const TWO_TWO: Self = Self { sizes: [2, 2, 0] };
    pub(crate) const TWO_ONE: Self = Self { sizes: [2, 1, 0] };
    pub(crate) const THREE_TWO: Self = Self { sizes: [3, 2, 0] };

    pub(crate) fn nodes(self) -> usize {
        self.sizes.iter().sum()
    }

    pub(crate) fn regions(self) -> usize {
        self.sizes.iter().filter(|size| **size > 0).count()
    }

    pub(crate) fn nodes_in(self, region: usize) -> Range<usize> {
        let first = self.sizes[..region].iter().sum();
        first..first + self.sizes[region]
    }

    pub(crate) fn region_of(self, node: usize) -> usize {
        (0..self.regions()).take_while(|region| self.nodes_in(*region).end <= node).count()
    }

    /// The placement with the highest goal that the topology meets. Each node has a zone of its own.
    pub(crate) fn placement(self) -> Placement {
        let survives_each_region = self.sizes.iter().all(|size| 2 * size < self.nodes());
        let goal = match self.regions() {
            1 => "zone",
            _ if survives_each_region => "region",
            _ => "standby",
        };
        Placement { topology: self, goal }
    }
}

impl Placement {
    /// The options of `operator init`.
    pub(super) fn options(self) -> String {
        let regions = REGIONS[..self.topology.regions()].join(",");
        format!("--regions {regions} --survive {} --home {}", self.goal, REGIONS[HOME])
    }
}

impl FromStr for Topology {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let given: Vec<usize> = text.split('+').map(|it| it.parse().unwrap_or(0)).collect();
        ensure!(
            given.len() <= REGIONS.len()
                && given.iter().all(|size| (1..=7).contains(size))
                && (3..=7).contains(&given.iter().sum::<usize>()),
            "a topology has 3 to 7 nodes in at most three regions, such as 2+2+1"
        );
        let mut sizes = [0; REGIONS.len()];
        sizes[..given.len()].copy_from_slice(&given);
        Ok(Self { sizes })
    }
}

impl fmt::Display for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sizes: Vec<_> = self.sizes[..self.regions()].iter().map(usize::to_string).collect();
        f.write_str(&sizes.join("+"))
    }
}

impl TryFrom<String> for Topology {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<Topology> for String {
    fn from(topology: Topology) -> Self {
        topology.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topology_gives_the_region_of_each_node_and_the_goal() {
        for (text, regions, goal) in [
            ("3", &[0, 0, 0][..], "zone"),
            ("1+1+1", &[0, 1, 2], "region"),
            ("2+2+1", &[0, 0, 1, 1, 2], "region"),
            ("2+1+1", &[0, 0, 1, 2], "standby"),
            ("2+2", &[0, 0, 1, 1], "standby"),
        ] {
            let topology: Topology = text.parse().unwrap();
            let found: Vec<_> = (0..topology.nodes()).map(|it| topology.region_of(it)).collect();
            assert_eq!((&found[..], topology.placement().goal), (regions, goal));
            assert_eq!(topology.to_string(), text);
        }
        for text in ["", "2", "2+0+1", "2+", "4+4", "1+1+1+1", "two"] {
            assert!(text.parse::<Topology>().is_err(), "{text}");
        }
    }
}
