//! The errors of a dealing.

use conclave_crypto::hpke::HpkeError;
use conclave_crypto::sharing::SharingError;

use crate::ids::{EpochNumber, OperatorGeneration, RaftId};
use crate::shares::epoch::DealError;

/// A dealing cannot be prepared or committed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum DealingError {
    #[error("the share epoch counter is damaged or behind the committed epoch")]
    Counter,
    #[error("root key {number} is not after the newest one, {newest}; reserve a new number")]
    NumberUsed { number: EpochNumber, newest: EpochNumber },
    /// The keyring's domain keys or identity key differ from the records.
    #[error(
        "this node's keyring lags behind the records; retry in a moment, and see `conclave doctor` if that does not help"
    )]
    StaleKeyring,
    /// Every new operator key adds an identity key, and the chain of identity keys is full.
    #[error("this domain has reached the limit of 255 operator keys; use a new domain")]
    IdentityKeys,
    /// Two generations of operator shares are already active.
    #[error(
        "some nodes have not switched to the latest operator shares; start and unseal the missing nodes, or remove them with `conclave node remove`"
    )]
    OperatorsPending,
    /// Different operator shares were committed after the planned shares were generated.
    #[error(
        "operator shares of generation {present} already exist, so those of generation {planned} cannot follow; find the valid set with `conclave operator prove`, and run `conclave operator deal` with it"
    )]
    OperatorsChanged { planned: OperatorGeneration, present: OperatorGeneration },
    #[error(
        "only {have} members are ready for a new root key, and {wanted} are needed; start and unseal the missing nodes, then repeat the command"
    )]
    TooFew { have: usize, wanted: usize },
    #[error("the new root key would lock out the node with Raft id {member}")]
    Stranded { member: RaftId },
    #[error("no rotation of the root key waits for the node with Raft id {member}")]
    NotMissing { member: RaftId },
    /// A public key of a member or of the operators is a weak X25519 key.
    #[error(transparent)]
    WeakKey(#[from] HpkeError),
    #[error(transparent)]
    Deal(#[from] DealError),
    /// Splitting the operator key failed because of a bug.
    #[error(transparent)]
    Sharing(#[from] SharingError),
}
