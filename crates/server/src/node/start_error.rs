//! Fatal errors of a node.

use crate::config::ConfigError;
use crate::data_dir::error::DataDirError;

/// Why a node failed to start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A process hosts at most one domain in its lifetime.
    #[error(
        "this process has already entered a domain; restart the node, and read its new start code"
    )]
    SecondDomain,
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The certificate, key or CA bundle is invalid.
    #[error(transparent)]
    Material(#[from] conclave_pki::MaterialError),
    /// Neither the configured nor the renewed certificate is usable.
    #[error(transparent)]
    NodeTls(#[from] conclave_transport::NodeTlsError),
    /// The PIN of the HSM is unusable.
    #[error(transparent)]
    Pin(#[from] conclave_hsm::PinError),
    /// The key of the seal `file` is missing, unreadable or wrong.
    #[error("seal.file: {0}")]
    SealKey(String),
    /// The certificate does not cover the advertised API address.
    #[error(
        "api.advertise is {advertised}, and the node's certificate is not for that host: issue the certificate with --host, or correct api.advertise"
    )]
    AdvertisedHost {
        /// As configured.
        advertised: String,
    },
    /// A share file is forged or modified.
    #[error(
        "no node of this domain has made the file shares/{epoch}: somebody changed the disk of this node. Keep the data directory. If the other nodes have a quorum, move the directory aside, and run `conclave node replace`"
    )]
    ForeignShare {
        /// The share epoch.
        epoch: u64,
    },
    /// The data directory or an admission belongs to a different domain than the configuration.
    #[error(
        "this is domain {found}, and the configuration has domain_id = \"{expected}\": use the data directory of that domain, or correct the line. If this node was away during `conclave operator deal`, set the domain id from before until the node has its new share"
    )]
    OtherDomain {
        /// The domain of the data directory or admission.
        found: conclave_pki::domain::DomainId,
        /// The domain in the configuration.
        expected: conclave_pki::domain::DomainId,
    },
    /// The `join_token` file is unusable.
    #[error("join_token {}: {reason}", path.display())]
    JoinToken {
        /// The file.
        path: std::path::PathBuf,
        /// The problem with the file.
        reason: String,
    },
    /// The data directory is unusable.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The Raft log, the snapshot, the audit segments or the index cannot be loaded.
    #[error(transparent)]
    Replica(#[from] conclave_replica::StartError),
    /// A share file cannot be parsed.
    #[error("a wrapped share in the data directory is damaged: {0}")]
    Share(#[from] conclave_seal::stored::StoredShareError),
    /// A port cannot be bound.
    #[error("cannot listen on {address}: {source}")]
    Bind {
        /// The configured address.
        address: std::net::SocketAddr,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The system refused the worker threads.
    #[error(
        "cannot start {threads} worker threads: {source}; set worker_threads lower or raise the limit on threads"
    )]
    Threads {
        /// The requested number of threads.
        threads: usize,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The replica, or a task that safety depends on, stopped by itself.
    #[error("{reason}")]
    Stopped {
        /// What stopped, and why.
        reason: String,
    },
    /// The signal handlers cannot be installed.
    #[error("cannot wait for signals: {0}")]
    Signals(#[source] std::io::Error),
}
