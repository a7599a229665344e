//! What `conclave cluster up` has seen before it plans.

use std::collections::{BTreeMap, BTreeSet};

use conclave_seal::SealKind;

/// The state of the directory, the machines and the cluster.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// According to the directory and the safe.
    pub init: InitProgress,
    /// Whether the steps that follow `operator init` only once are still to do.
    pub is_first_setup: bool,
    /// Whether this very run has initialized the cluster, so that nothing depends on it yet.
    pub is_initialized_now: bool,
    /// Whether the safe has any operator share.
    pub has_shares: bool,
    /// Whether the safe is on the machine of a node.
    pub is_safe_on_node: bool,
    /// The clients whose principals an earlier run has created.
    pub created_clients: BTreeSet<String>,
    /// The clients for which an earlier run was about to create a principal, and has saved no certificate.
    pub unfinished_clients: BTreeSet<String>,
    /// The members that the user wants replaced if their machines have no data.
    pub replaceable_nodes: BTreeSet<String>,
    /// By name. Has every node of the description that the cluster has not removed, and may lack lost ones.
    pub nodes: BTreeMap<String, NodeFacts>,
    /// By client. Has every agent of the description whose principal was not removed.
    pub agents: BTreeMap<String, AgentFacts>,
    /// `None`: the description has no backups.
    pub backups: Option<LocationFacts>,
    /// `None`: the description has no audit archive.
    pub archive: Option<LocationFacts>,
    /// `None` unless `init` is finished, and a node with a quorum has proved the domain id.
    pub cluster: Option<ClusterFacts>,
}

/// How far `operator init` has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum InitProgress {
    /// No shares were written.
    #[default]
    NotBegun,
    /// Shares may exist, and the nodes may have their domain.
    Begun,
    /// The domain has existed, but may lack principals or terms.
    Committed,
    /// The cluster may have been used.
    Finished,
}

/// The machine of a node.
#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    /// Whether the data directory holds a domain, even a damaged one.
    pub has_data: bool,
    /// Whether the configuration names a domain id.
    pub has_domain_id: bool,
    /// Whether that id is the cluster's present one.
    pub has_current_domain_id: bool,
    /// The configured certificate, or the one that the node has renewed from it.
    pub certificate: CertificateFacts,
    /// The settings in which the configuration differs from the description.
    pub changes: Vec<String>,
    /// Whether somebody has seen to it that a reboot does not start the service.
    pub is_disabled: bool,
    /// Whether the service has started.
    pub is_running: bool,
    /// Whether the process needs a restart to follow its configuration.
    pub is_stale: bool,
}

/// The state of a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum CertificateFacts {
    /// There is none from this directory's CA.
    #[default]
    Absent,
    /// It has expired, does not fit the description, or lacks its record in the cluster.
    Unusable,
    /// The cluster lists it as revoked.
    Revoked,
    /// Its holder can start with it.
    Usable,
}

/// The machine of an agent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AgentFacts {
    /// The machine has no certificate yet.
    Absent {
        /// Whether it has the key of the client's certificate in this directory.
        has_key: bool,
    },
    /// The machine has a certificate of this client.
    Present {
        /// Empty unless the service is enabled and runs.
        endpoints: Vec<String>,
    },
    /// The machine has the certificate of somebody else.
    Foreign,
}

/// The location of the backups or of the audit archive.
#[derive(Clone, Copy, Debug, Default)]
pub struct LocationFacts {
    /// Whether all nodes reach the same storage there.
    pub is_shared: bool,
    /// Whether any node finds a backup there.
    pub has_backups: bool,
}

/// A cluster that serves.
#[derive(Clone, Debug, Default)]
pub struct ClusterFacts {
    /// The voters, and the nodes whose addition is unfinished.
    pub members: BTreeMap<String, MemberFacts>,
    /// The nodes that an operator has removed, and that were not added again.
    pub removed_nodes: BTreeSet<String>,
    /// The nodes that a recovery or an unfinished replacement has dropped.
    pub lost_nodes: BTreeSet<String>,
    /// The principals of the first account.
    pub principals: BTreeSet<String>,
    /// Those of [`Facts::unfinished_clients`] that have provably never had a used or a revoked certificate.
    pub unused_principals: BTreeSet<String>,
    /// Whether the key journal is on.
    pub has_journal: bool,
    /// Whether the safe has enough of the present operator shares to approve a node.
    pub can_approve: bool,
    /// The nodes whose admission enough holders have approved, together with the shares in the safe.
    pub approved_nodes: BTreeSet<String>,
}

impl ClusterFacts {
    pub(super) fn is_voter(&self, name: &str) -> bool {
        self.members.get(name).is_some_and(|member| member.is_voter)
    }

    /// Whether the admission of these nodes needs no further approval.
    pub(super) fn can_admit(&self, names: &[String]) -> bool {
        self.can_approve || names.iter().all(|name| self.approved_nodes.contains(name))
    }
}

/// A member of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct MemberFacts {
    /// False while its addition is unfinished.
    pub is_voter: bool,
    /// Whether it answers, and has the root key.
    pub is_open: bool,
    /// The seal of its stored share. `None` if the member is not reachable.
    pub seal: Option<SealKind>,
}

impl MemberFacts {
    pub(super) fn unseals_itself(self) -> bool {
        self.seal.is_some_and(SealKind::is_automatic)
    }
}
