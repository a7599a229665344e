//! Errors of an offline recovery.

use std::path::PathBuf;

use conclave_replica::recovery::RecoveryError;
use conclave_seal::pool::PoolError;

use crate::config::ConfigError;
use crate::data_dir::error::DataDirError;

/// Why an inspection or a recovery failed.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The source directory or the new data directory is unusable.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The contents of the source are unusable.
    #[error(transparent)]
    Source(#[from] RecoveryError),
    /// The backup is invalid.
    #[error(transparent)]
    Backup(#[from] conclave_backup::BackupError),
    /// The new node's configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The new node's TLS files are invalid.
    #[error(transparent)]
    Material(#[from] conclave_pki::MaterialError),
    /// The directory belongs to no domain.
    #[error("{path} has no domain, or lacks the file domains/ID/identity; check the path, and put back files that were moved", path = .0.display())]
    NoDomain(PathBuf),
    /// A required record is missing or unreadable.
    #[error("this disk has no fully initialized domain: it lacks {0}; recover from another disk")]
    NotInitialized(&'static str),
    /// The new node and the domain's audit log belong to different clusters.
    #[error(
        "the node's certificate has the wrong cluster name, {cluster}; issue a certificate for the cluster of {origin}"
    )]
    OtherCluster {
        /// The origin in the audit key.
        origin: String,
        /// The cluster in the certificate.
        cluster: String,
    },
    /// The operator shares do not match the source.
    #[error(transparent)]
    Shares(#[from] PoolError),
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
    /// The message authentication codes are wrong or missing.
    #[error(
        "somebody may have changed this disk while its node was stopped: its message authentication codes are wrong, or its share file is missing. Put back files that were moved. Otherwise recover from another disk, or with --snapshot from a copy that nobody else could write to"
    )]
    Changed,
    /// The new directory is not empty.
    #[error(
        "{path} is not empty; set data_dir in the configuration to an empty directory",
        path = .0.display()
    )]
    NotEmpty(PathBuf),
}
