//! Allowed regions, survival goals, standbys and residency.

mod drill;
mod evidence;
mod fence;
mod old_group;
mod placement;
mod promote;
mod rules;

use crate::harness::Cluster;

/// Starts a node for each item of `regions`, such as `a,a,b`, with the goal `survive`. Only these
/// regions are allowed. `flags` go to `conclave dev`.
fn start(regions: &str, survive: &str, flags: &[&str]) -> Cluster {
    let flags = [&["--regions", regions, "--survive", survive], flags].concat();
    Cluster::start_with(regions.split(',').count(), &flags)
}
