//! The voters that both checks ask, and the timing of the calls.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::core::Core;
use crate::types::{Membership, PeerNode, RaftId};

pub(super) const RPC_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub(super) type Voters = BTreeMap<RaftId, PeerNode>;

/// The voters of `membership`, except this node.
pub(super) fn other_voters(core: &Core, membership: &Membership) -> Voters {
    let others = membership.voter_ids().filter(|id| *id != core.own_id());
    others.filter_map(|id| Some((id, membership.get_node(&id)?.clone()))).collect()
}
