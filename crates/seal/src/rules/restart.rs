//! Which nodes a restart of the whole cluster needs.

use conclave_planted_bugs::Bug;

use crate::ids::RaftId;
use crate::shares::epochs::{DealingFacts, ShareEpochs};

/// Nodes that are certain to open together, and to have a quorum.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestartNeeds {
    /// How many of the nodes must start.
    pub count: usize,
    /// The voters that have their share of the newest root key.
    pub among: Vec<RaftId>,
}

/// What the next restart needs, unless any majority of the `voters` is enough.
///
/// With escrowed shares, other majorities often open too. But that depends on how far each node has
/// applied the log, which nobody can promise.
pub fn restart_needs<D: DealingFacts>(
    records: &ShareEpochs<D>,
    voters: impl Iterator<Item = RaftId> + Clone,
) -> Option<RestartNeeds> {
    let majority = voters.clone().count() / 2 + 1;
    let newest = records.newest();
    let opens_any_majority = |dealing: &D| {
        let has_share = |voter| dealing.has_acknowledged(voter) && newest.has_holder(voter);
        dealing.threshold() <= majority && voters.clone().all(has_share)
    };
    if records.active().any(opens_any_majority) || Bug::AnyMajorityPromised.is_active() {
        return None;
    }
    let among = voters.filter(|voter| newest.has_acknowledged(*voter)).collect();
    Some(RestartNeeds { count: newest.threshold().max(majority), among })
}
