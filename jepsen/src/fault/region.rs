//! The faults of a whole region. Each returns a proof of its effect.

use anyhow::Result;
use rustix::process::Signal;

use crate::cluster::Cluster;
use crate::cluster::topology::REGIONS;

/// Kills all nodes of `region`. The region's clients go on.
pub(crate) fn kill(cluster: &mut Cluster, region: usize) -> Result<String> {
    let nodes = cluster.nodes_in(region);
    let nodes = &mut cluster.nodes[nodes];
    // All nodes stop first, so that no node takes over from its neighbour.
    nodes.iter_mut().try_for_each(|node| node.pause())?;
    let mut proofs = Vec::new();
    for node in nodes {
        let status = node.stop(Signal::KILL)?;
        proofs.push(format!("{}: {status}", node.name));
    }
    Ok(format!("{}: {}", REGIONS[region], proofs.join(", ")))
}

/// Cuts `region` and its clients off from the other regions.
pub(crate) fn cut(cluster: &mut Cluster, region: usize) -> Result<String> {
    cluster.network.cut_off(region)?;
    let packets = cluster.network.wait_for_effect()?;
    Ok(format!("the cut around {} hit {packets} packets", REGIONS[region]))
}
