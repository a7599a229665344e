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
    /// By name. Has every node of the description that the cluster has not removed.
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
    /// Whether the machine has the certificate and the CA file of this directory.
    pub has_certificate: bool,
    /// The settings in which the configuration differs from the description.
    pub changes: Vec<String>,
    /// Whether somebody has seen to it that a reboot does not start the service.
    pub is_disabled: bool,
    /// Whether the service has started.
    pub is_running: bool,
    /// Whether the configuration is newer than the process.
    pub is_stale: bool,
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
    /// The nodes that were removed, and not added again.
    pub removed_nodes: BTreeSet<String>,
    /// The principals of the first account.
    pub principals: BTreeSet<String>,
    /// Whether the key journal is on.
    pub has_journal: bool,
    /// Whether the safe has enough of the present operator shares to approve a node.
    pub can_approve: bool,
}

/// A member of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct MemberFacts {
    /// False while its addition is unfinished.
    pub is_voter: bool,
    /// The seal of its stored share. `None` if the member is not reachable.
    pub seal: Option<SealKind>,
}

impl MemberFacts {
    pub(super) fn unseals_itself(self) -> bool {
        self.seal.is_some_and(SealKind::is_automatic)
    }
}
