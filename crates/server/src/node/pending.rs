//! Prepared changes that wait for a commit, in memory only.
//!
//! Init and the replacement of the operator shares (the Shamir shares that people hold) each take
//! two calls. The first call generates the keys and returns the operator shares. The second call
//! commits the change, after the operators have saved their shares. A *start key* is the in-memory
//! key of one process, and an operator authenticates the key by its *start code*.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use conclave_crypto::HpkePublicKey;
use conclave_seal::dealing::NewOperators;
use conclave_seal::{DomainInit, RaftId};
use tokio::sync::oneshot;

/// A new domain with all its keys and shares, before the commit.
pub(crate) struct PendingInit {
    pub(crate) init_id: [u8; 16],
    pub(crate) prepared: Instant,
    pub(crate) initial_members: Vec<InitialMember>,
    pub(crate) domain_init: DomainInit,
    pub(crate) creator: String,
    /// For the audit entry: the placement, and the region of each member.
    pub(crate) parameters: Vec<(&'static str, String)>,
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
    pub(crate) replaces_audit_key: bool,
    /// The numbers of the present operator shares that have approved.
    pub(crate) approvers: BTreeSet<u8>,
    /// Signals the start of the commit. A drop without the signal is audited as a failure.
    pub(crate) committing: oneshot::Sender<()>,
    pub(crate) creator: String,
}

/// The processes that get shares of the new root key, by the Raft ids of their nodes.
pub(crate) type StartKeysByMember = BTreeMap<RaftId, HpkePublicKey>;

/// A node to remove, and the processes that get new shares.
pub(crate) struct StolenNode {
    pub(crate) name: String,
    pub(crate) start_keys: StartKeysByMember,
}
