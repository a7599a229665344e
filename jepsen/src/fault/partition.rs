//! The shapes of network partitions.

use std::time::Duration;

use anyhow::Result;

use crate::cluster::network::{Impairment, Link, Network, links};

/// A partition. The first node of the given order is the victim.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Shape {
    /// The victim reaches nobody.
    Isolate,
    /// The victim is in the smaller half. Of an even number of nodes, no half has a majority.
    Halves,
    /// The victim is in a minority of at most a third.
    Third,
    /// Each node reaches only its nearest neighbours, which make a majority. Three nodes form a chain instead.
    Ring,
    /// Two groups reach each other only through the last node.
    Bridge,
    /// The victim receives no packets.
    OneWayIn,
    /// The packets of the victim get lost.
    OneWayOut,
    /// A firewall resets all connections of the victim.
    Resets,
    /// The victim has a dozen breaks of a third of a second, and then stays isolated.
    Flapping,
}

impl Shape {
    pub(crate) const ALL: [Self; 9] = [
        Self::Isolate,
        Self::Halves,
        Self::Third,
        Self::Ring,
        Self::Bridge,
        Self::OneWayIn,
        Self::OneWayOut,
        Self::Resets,
        Self::Flapping,
    ];

    /// Cuts the links between the nodes in `order`. Returns after the last change of the links.
    pub(crate) fn apply(self, network: &mut Network, order: &[usize]) -> Result<()> {
        self.flap(network, order)?;
        self.cut_links(network, order)
    }

    /// The short breaks before the last cut. Only [`Self::Flapping`] has breaks.
    pub(crate) fn flap(self, network: &mut Network, order: &[usize]) -> Result<()> {
        for _ in 0..if self == Self::Flapping { 12 } else { 0 } {
            self.cut_links(network, order)?;
            std::thread::sleep(Duration::from_millis(333));
            network.heal()?;
            std::thread::sleep(Duration::from_millis(333));
        }
        Ok(())
    }

    /// The last cut, which stays until the healing.
    pub(crate) fn cut_links(self, network: &mut Network, order: &[usize]) -> Result<()> {
        let cut: Vec<Link> =
            self.cut(order.len()).iter().map(|&(from, to)| (order[from], order[to])).collect();
        network
            .impair(&cut, if self == Self::Resets { Impairment::Reset } else { Impairment::Drop })
    }

    /// Whether some node still reaches a majority in both directions.
    pub(crate) fn leaves_majority(self, nodes: usize) -> bool {
        let cut = self.cut(nodes);
        let connected = |a, b| !cut.contains(&(a, b)) && !cut.contains(&(b, a));
        (0..nodes).any(|a| (0..nodes).filter(|b| connected(a, *b)).count() > nodes / 2)
    }

    /// The links to cut, by position in the order of the nodes.
    pub(crate) fn cut(self, nodes: usize) -> Vec<Link> {
        links(nodes, |from, to| {
            let crosses = |border| (from < border) != (to < border);
            let distance = from.abs_diff(to);
            match self {
                Self::Isolate | Self::Resets | Self::Flapping => crosses(1),
                Self::Halves => crosses(nodes / 2),
                Self::Third => crosses(nodes / 3),
                Self::Ring if nodes == 3 => distance == 2,
                Self::Ring => distance.min(nodes - distance) > (nodes / 2).div_ceil(2),
                Self::Bridge => crosses((nodes - 1) / 2) && from.max(to) != nodes - 1,
                Self::OneWayIn => to == 0,
                Self::OneWayOut => from == 0,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shape_cuts_links_and_only_even_halves_leave_no_majority() {
        for shape in Shape::ALL {
            for nodes in 3..=7 {
                assert!(!shape.cut(nodes).is_empty(), "{shape:?}, {nodes}");
                let is_tie = shape == Shape::Halves && nodes % 2 == 0;
                assert_eq!(shape.leaves_majority(nodes), !is_tie, "{shape:?}, {nodes}");
            }
        }
    }
}
