//! The errors of the seal state machine: of unsealing with operator shares, of collecting the
//! peers' shares of the root key, and of storing a new share.
//!
//! A *dealing* is one root key with its shares, numbered by a *share epoch*. The *plan* is the
//! signed public description of a dealing. A *generation* is a version of the operators' key.

use crate::ids::{EpochNumber, OperatorGeneration, RaftId};
use crate::operator::pool::PoolError;
use crate::shares::epoch::{CombineError, ShareError};
use crate::shares::stored::STORED_SHARE_LEN_MAX;
use crate::shares::wrapped::UnwrapError;

/// Operator shares did not unseal the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum UnsealError {
    /// The node has no operator key record to verify shares with.
    #[error("this node has not caught up with its domain yet; wait, then enter the shares again")]
    NotCaughtUp,
    #[error(transparent)]
    Pool(#[from] PoolError),
    /// The operator shares were valid, but the node has no share to unwrap.
    #[error(
        "this node holds no share of the root key. If the share file was only moved, put it back. Otherwise keep the data directory. If the other nodes have a quorum, run `conclave node replace`; if not, run `conclave recover` with another disk, or restore a backup"
    )]
    NoShare,
    #[error(
        "this node's share is wrapped by its HSM, so operator shares cannot unseal the node; see `conclave operator recover` if the HSM is lost"
    )]
    NeedsHsm,
    #[error(
        "this node's share is wrapped by its KMS, so operator shares cannot unseal the node; see `conclave operator recover` if the KMS key is lost"
    )]
    NeedsKms,
    #[error(
        "this node's share is wrapped by its key file, so operator shares cannot unseal the node; see `conclave operator recover` if the file is lost"
    )]
    NeedsKeyFile,
    #[error(
        "this node's share is under operator generation {wanted}; enter the operator shares of that generation"
    )]
    OtherGeneration { given: OperatorGeneration, wanted: OperatorGeneration },
    #[error(transparent)]
    Unwrap(#[from] UnwrapError),
}

/// A peer's share cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum CollectError {
    #[error(transparent)]
    Share(#[from] ShareError),
    /// All shares match their verification keys, but do not yield the root key.
    #[error(transparent)]
    Combine(#[from] CombineError),
}

/// A delivered share was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum StoreShareError {
    #[error("the delivered share does not match the plan of the share epoch")]
    OtherPlan,
    #[error("the plan does not give this share to the node with Raft id {me}")]
    WrongCoordinate { me: RaftId },
    #[error("root key {plan} is superseded by root key {newest}; repeat the command")]
    Superseded { plan: EpochNumber, newest: EpochNumber },
    #[error("the plan changes the operators' key without a new generation of operator shares")]
    OtherOperators,
    #[error(
        "the share is wrapped for operator generation {found}, but the plan has generation {wanted}; repeat the command"
    )]
    OtherGeneration { found: OperatorGeneration, wanted: OperatorGeneration },
    #[error(transparent)]
    Unwrap(#[from] UnwrapError),
    /// The file would be too long to parse after a restart.
    #[error("the share file would have {found} bytes, and the limit is {STORED_SHARE_LEN_MAX}")]
    TooLong { found: usize },
}
