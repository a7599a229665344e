//! Errors of an offline recovery.

use std::ops::Range;
use std::path::PathBuf;

use conclave_proto::Feature;
use conclave_replica::recovery::RecoveryError;
use conclave_seal::membership::{ForeignRegion, PlacementError};
use conclave_store::ReadError;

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
    /// A record of the source is unreadable.
    #[error(transparent)]
    Record(#[from] ReadError),
    /// The backup is invalid.
    #[error(transparent)]
    Backup(#[from] conclave_backup::BackupError),
    /// The new node's configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The new node's TLS files are invalid.
    #[error(transparent)]
    Tls(#[from] conclave_transport::NodeTlsError),
    /// The directory belongs to no domain.
    #[error("{path} has no domain, or lacks the file domains/ID/identity; check the path, and put back files that were moved", path = .0.display())]
    NoDomain(PathBuf),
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
    /// The node's certificate names a region outside the allowed regions.
    #[error(
        "{foreign}. Recover on a node in an allowed region. If the keys may be in {region} from now on, give --add-region {region} when you begin the recovery"
    )]
    ForeignRegion {
        /// The node and the allowed regions.
        foreign: ForeignRegion,
        /// The region in the certificate.
        region: String,
    },
    /// The domain has allowed regions, and the node's certificate has no region.
    #[error("{0}. Issue the certificate again, with --region")]
    NoRegion(ForeignRegion),
    /// The region to add is not the node's region.
    #[error(
        "the certificate of {name} does not have the region {added}; --add-region must name the region of the certificate"
    )]
    OtherAddedRegion {
        /// The name in the certificate.
        name: String,
        /// The value of the option.
        added: String,
    },
    /// A region was to be added to a domain that allows every region.
    #[error("this domain has no allowed regions, so every region may recover; omit --add-region")]
    NoPlacement,
    /// The allowed regions cannot be extended.
    #[error(transparent)]
    Placement(#[from] PlacementError),
    /// A residency rule forbids the added region.
    #[error(transparent)]
    Rules(#[from] conclave_kms::residency::RegionsError),
    /// The issuing CA of a backup cannot sign for a node.
    #[error(
        "the backup cannot certify a node, because {0}. Sign the request with the offline CA instead. If its key is lost, create a new CA with the old cluster name; see docs/guides/restore.md"
    )]
    NoNodeCa(String),
    /// A version without client holds could still join the domain.
    #[error(
        "--hold-clients needs feature level {}, and this domain has level {level}. With --finalize-upgrade, the recovery raises the level like `conclave upgrade finalize`: older versions can never run again{}. Otherwise omit --hold-clients, and keep clients out with a firewall",
        Feature::ClientHolds.level(),
        if *level < 2 { ", and a Deny gets AWS's meaning" } else { "" }
    )]
    HoldNeedsLevel {
        /// The level of the source.
        level: u32,
    },
    /// The source's node had not fetched the older audit history.
    #[error(
        "this node had not fetched the whole audit history, so the domain would lose the entries {} to {}: {reason}. Use the disk of a complete node, or copy the missing segments to this disk; see docs/guides/recover.md. If the entries are gone, give --accept-audit-loss",
        lost.start, lost.end - 1
    )]
    PartialHistory {
        /// The entries up to the end of the newest gap.
        lost: Range<u64>,
        /// The absent or unusable files.
        reason: String,
    },
    /// An audit file of the source is unusable.
    #[error(
        "{0}\nIf you have no intact copy, --accept-audit-loss recovers the keys without the audit entries up to that file"
    )]
    DamagedAudit(conclave_replica::AuditLogError),
    /// The records or the operator shares do not allow the recovery.
    #[error(transparent)]
    Plan(#[from] conclave_history::PlanError),
    /// The nodes of the domain do not fence themselves.
    #[error(
        "this domain does not have the goal standby, so its old nodes do not fence themselves; after a lost quorum, use `conclave recover begin`"
    )]
    NoStandbyGoal,
    /// The disk is not of a voter with the name in the certificate.
    #[error(
        "this disk is not of a voter named {0}; promote another standby. If there is none, or it names {0} for its newer log, use `conclave recover begin` with this disk"
    )]
    NotAVoter(String),
    /// The node needs no promotion.
    #[error("{0} is the only member already; start and unseal the node")]
    OnlyMember(String),
    /// The directory comes from `recover begin` or `backup restore`.
    #[error("this node is recovered already; start the node, and run `conclave recover finish`")]
    RecoveryPending,
    /// The node could not read the new files.
    #[error("{path} belongs to the user {uid}; run this command as that user", path = path.display())]
    OtherOwner {
        /// The data directory.
        path: PathBuf,
        /// The id of the node's user.
        uid: u32,
    },
    /// The old disk and the cluster belong to different domains.
    #[error("this disk is of another domain than the cluster; check --data-dir and the endpoints")]
    OtherDomain,
    /// The disk has the history after the recovery.
    #[error("this disk is of the promoted group; give a disk of the lost region")]
    DiskAfterRecovery,
    /// The cluster knows only the source of its last recovery.
    #[error(
        "this disk is from before an earlier recovery; give --after-index with the sourceCommittedIndex of that recovery's audit entry RecoverDomain"
    )]
    DiskBeforeEarlierRecovery,
    /// The disk lacks the key of an audit entry.
    #[error("audit entry {0} of this disk cannot be decrypted; try another old disk")]
    UnreadableEntry(u64),
}
