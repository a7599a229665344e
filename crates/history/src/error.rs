//! Why a restore or an import cannot be planned.

use conclave_backup::BackupError;
use conclave_seal::membership::PlacementError;
use conclave_seal::pool::PoolError;
use conclave_store::ReadError;

/// A fault of the source or of the operator shares. A faulty object in a repository is no error,
/// but a line of the summary.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// A record of the source is unreadable.
    #[error(transparent)]
    Record(#[from] ReadError),
    /// The backup is invalid.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// A required record is missing or unreadable.
    #[error("this disk has no fully initialized domain: it lacks {0}; recover from another disk")]
    NotInitialized(&'static str),
    /// An operator share does not match the source.
    #[error("the share given in position {position}: {reason}")]
    Share {
        /// The place among the files or the typed shares, from 1.
        position: usize,
        /// Why it was refused.
        reason: PoolError,
    },
    /// The shares are genuine, but do not open the source.
    #[error(transparent)]
    Shares(PoolError),
    /// Fewer than k operator shares were given.
    #[error("{given} distinct operator shares were given, but the threshold is {threshold}")]
    TooFewShares {
        /// The number of distinct shares.
        given: u8,
        /// The number of required shares.
        threshold: u8,
    },
    /// The records have no root key for these operators.
    #[error("the source has no root key for these operators; use the newest operator shares")]
    NoRoot,
    /// The allowed regions cannot be extended.
    #[error(transparent)]
    Placement(#[from] PlacementError),
    /// A saved change does not fit the records.
    #[error(transparent)]
    Replay(#[from] conclave_store::ReplayError),
    /// The domain's feature level is too low.
    #[error(transparent)]
    Level(#[from] conclave_proto::TooEarly),
    /// A revival names an unknown account.
    #[error(
        "the domain has no account {0:?}; `conclave account list` shows the names and the numbers"
    )]
    NoAccount(String),
    /// A revival names a key by an ARN that it never had.
    #[error("the ARN is wrong: the key {key} was in the account {account} of the domain {domain}")]
    OtherOwner {
        /// The id of the key.
        key: String,
        /// The 12 digits of its account.
        account: String,
        /// The name of the domain.
        domain: String,
    },
    /// The plan depends on a snapshot. Read it, and plan again.
    #[error("a snapshot has not been read")]
    Needs(Need),
}

/// The snapshot that a plan lacks. Snapshots are large, so only those that matter are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Need {
    /// The position of the backup among those that were found.
    pub backup: usize,
    /// Whether the plan reads the keys too, and not only the public records and the keyring.
    pub with_keys: bool,
}

pub(crate) const UNREADABLE_KEYS: PlanError = PlanError::NotInitialized("readable keys");
