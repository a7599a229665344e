//! Errors of an offline recovery.

use std::path::PathBuf;

use conclave_replica::recovery::RecoveryError;
use conclave_seal::pool::PoolError;

use crate::config::ConfigError;
use crate::data_dir::error::DataDirError;

/// Why nothing was said or made.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The source's or the new folder.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// What the source holds.
    #[error(transparent)]
    Source(#[from] RecoveryError),
    /// The new node's configuration.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Its certificate.
    #[error(transparent)]
    Material(#[from] conclave_pki::MaterialError),
    /// The folder belongs to no domain.
    #[error("{path} belongs to no domain: nothing is to be recovered from it", path = .0.display())]
    NoDomain(PathBuf),
    /// The domain's records are not all there.
    #[error(
        "the domain was never founded on this disk, or had not reached it: it lacks {0}; recover from another disk"
    )]
    NotInitialized(&'static str),
    /// The new node is of another cluster than the domain's audit log.
    #[error(
        "the domain's audit log is of {origin}, and the new node's certificate is of cluster {cluster}: use one of the same cluster's"
    )]
    OtherCluster {
        /// What the audit key is for.
        origin: String,
        /// What the certificate says.
        cluster: String,
    },
    /// These operator shares do not open the source.
    #[error(transparent)]
    Shares(#[from] PoolError),
    /// There are too few of them.
    #[error("{given} distinct operator shares were given, it takes {threshold}")]
    TooFewShares {
        /// Distinct ones.
        given: u8,
        /// How many it takes.
        threshold: u8,
    },
    /// The records have no root key for these operators.
    #[error("the source has no root key for these operators; use the newest operator shares")]
    NoRoot,
    /// The message authentication codes are wrong or missing.
    #[error(
        "somebody may have changed this disk while its node was stopped: its message authentication codes are wrong or missing. Recover from another disk, or with --snapshot from a copy that nobody else could write to"
    )]
    Changed,
    /// The new folder is not empty.
    #[error(
        "{path} is not empty; let data_dir in the configuration name a folder that is",
        path = .0.display()
    )]
    NotEmpty(PathBuf),
}
