//! Why a node does not start, or ends.

use crate::config::ConfigError;
use crate::data_dir::error::DataDirError;

/// Why a node did not start, or ended.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A process hosts one domain in its life.
    #[error(
        "this process has already entered a domain; restart the node, and read its new start code"
    )]
    SecondDomain,
    /// The configuration.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The certificate, key or authority.
    #[error(transparent)]
    Material(#[from] conclave_pki::MaterialError),
    /// They do not make a TLS configuration.
    #[error(transparent)]
    Tls(#[from] conclave_pki::ConfigError),
    /// Clients would dial an address that the certificate is not for.
    #[error(
        "api.advertise is {advertised}, and the node's certificate is not for that host: issue the certificate with --host, or correct api.advertise"
    )]
    AdvertisedHost {
        /// As configured.
        advertised: String,
    },
    /// Somebody wrote a share file, or changed it.
    #[error(
        "no node of this domain has made the file shares/{epoch}: somebody changed the disk of this node. Empty the data folder, and use `conclave node replace`"
    )]
    ForeignShare {
        /// The share epoch.
        epoch: u64,
    },
    /// The data folder, or the call that makes this node a member, is of another domain than the configuration.
    #[error(
        "this is domain {found}, and the configuration has domain = \"{expected}\": use the data folder of that domain, or correct the line. If this node was away during `conclave operator deal`, set the domain id from before until the node has its new share"
    )]
    OtherDomain {
        /// The domain that the node was to host.
        found: conclave_pki::domain::DomainId,
        /// The domain in the configuration.
        expected: conclave_pki::domain::DomainId,
    },
    /// The file that `join_token` names.
    #[error("join_token {}: {reason}", path.display())]
    JoinToken {
        /// The file.
        path: std::path::PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The data folder.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The log, the snapshot, the audit segments or the index.
    #[error(transparent)]
    Replica(#[from] conclave_replica::StartError),
    /// A wrapped share.
    #[error("a wrapped share in the data folder is damaged: {0}")]
    Share(#[from] conclave_seal::stored::StoredShareError),
    /// A port.
    #[error("cannot listen on {address}: {source}")]
    Bind {
        /// Which one.
        address: std::net::SocketAddr,
        /// What the system said.
        source: std::io::Error,
    },
    /// The system refused the worker threads.
    #[error(
        "cannot start {threads} worker threads: {source}; set worker_threads lower or raise the limit on threads"
    )]
    Threads {
        /// How many.
        threads: usize,
        /// What the system said.
        source: std::io::Error,
    },
    /// The replica stopped by itself.
    #[error("the replica stopped: {reason}")]
    Stopped {
        /// What it said.
        reason: String,
    },
    /// The system refused signals.
    #[error("cannot wait for signals: {0}")]
    Signals(#[source] std::io::Error),
}
