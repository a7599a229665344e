//! What the rules know of one node.

use crate::ids::{EpochNumber, RaftId};
use crate::shares::epochs::{DealingFacts, ShareEpochs};

/// The shares and the root keys that a node has, and its view of the records.
pub trait Custody {
    /// The description of a dealing in the records.
    type Dealing: DealingFacts;

    /// The node's Raft id.
    fn me(&self) -> RaftId;
    /// The active dealings, as far as the node has applied the log. `None` before init.
    fn records(&self) -> Option<&ShareEpochs<Self::Dealing>>;
    /// Whether the node's records list `member` as a voter.
    fn is_voter(&self, member: RaftId) -> bool;
    /// The share files, oldest first.
    fn share_files(&self) -> impl DoubleEndedIterator<Item = ShareFacts>;
    /// The dealings whose root keys the node holds, oldest first.
    fn roots(&self) -> impl DoubleEndedIterator<Item = EpochNumber>;

    /// Whether the node has a share file of the dealing `number`.
    fn has_share(&self, number: EpochNumber) -> bool {
        self.share_files().any(|file| file.number == number)
    }

    /// Whether the node holds the root key of the dealing `number`.
    fn has_root(&self, number: EpochNumber) -> bool {
        self.roots().any(|root| root == number)
    }

    /// Whether the node's records list the dealing `number` as active.
    fn is_active(&self, number: EpochNumber) -> bool {
        self.records().is_some_and(|records| records.get(number).is_some())
    }

    /// Whether the node's records show that the dealing `number` has ended.
    fn has_ended(&self, number: EpochNumber) -> bool {
        self.records().is_some_and(|records| records.has_ended(number))
    }
}

/// One share file of a node.
#[derive(Debug, Clone, Copy)]
pub struct ShareFacts {
    /// The share epoch.
    pub number: EpochNumber,
    /// Whether an HSM or a KMS wraps the share, and not the operators' key.
    pub is_automatic: bool,
    /// Whether this process has the share in memory.
    pub is_unwrapped: bool,
    /// Whether the dealing removes a stolen node.
    pub after_theft: bool,
    /// The node's applied index when the share arrived.
    pub log_index: u64,
}
