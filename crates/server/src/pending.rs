//! Prepared changes that wait for a commit, in memory only.

use std::time::Instant;

use conclave_crypto::HpkePublicKey;
use conclave_seal::Founding;
use conclave_seal::dealing::NewOperators;

use crate::ceremony::theft::StolenNode;

/// Everything dealt, nothing committed. In memory only.
pub(crate) struct PendingInit {
    pub(crate) init_id: [u8; 16],
    pub(crate) prepared: Instant,
    pub(crate) initial_members: Vec<InitialMember>,
    pub(crate) founding: Founding,
    pub(crate) creator: String,
}

pub(crate) struct InitialMember {
    pub(crate) name: String,
    pub(crate) peer: String,
    pub(crate) raft_id: u64,
    pub(crate) start_code: String,
    pub(crate) start_key: HpkePublicKey,
}

/// New operator shares that were handed out and do not count yet.
pub(crate) struct PendingOperators {
    pub(crate) id: [u8; 16],
    pub(crate) prepared: Instant,
    pub(crate) operators: NewOperators,
    /// The stolen node to remove with the same commit.
    pub(crate) stolen: Option<StolenNode>,
    pub(crate) creator: String,
}
