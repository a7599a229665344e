//! Prepared changes that wait for a commit, in memory only.

use std::collections::BTreeMap;
use std::time::Instant;

use conclave_crypto::HpkePublicKey;
use conclave_seal::dealing::NewOperators;
use conclave_seal::{DomainInit, RaftId};

/// A fully dealt, uncommitted domain.
pub(crate) struct PendingInit {
    pub(crate) init_id: [u8; 16],
    pub(crate) prepared: Instant,
    pub(crate) initial_members: Vec<InitialMember>,
    pub(crate) domain_init: DomainInit,
    pub(crate) creator: String,
}

pub(crate) struct InitialMember {
    pub(crate) name: String,
    pub(crate) peer: String,
    pub(crate) raft_id: u64,
    pub(crate) start_code: String,
    pub(crate) start_key: HpkePublicKey,
}

/// New operator shares: handed out, but not valid before the commit.
pub(crate) struct PendingOperators {
    pub(crate) id: [u8; 16],
    pub(crate) prepared: Instant,
    pub(crate) operators: NewOperators,
    /// The stolen node to remove with the same commit.
    pub(crate) stolen: Option<StolenNode>,
    pub(crate) creator: String,
}

/// The processes that get shares of the new root key, by the Raft ids of their nodes.
pub(crate) type StartKeysByMember = BTreeMap<RaftId, HpkePublicKey>;

/// A node to remove, and the processes that get new shares.
pub(crate) struct StolenNode {
    pub(crate) name: String,
    pub(crate) start_keys: StartKeysByMember,
}
