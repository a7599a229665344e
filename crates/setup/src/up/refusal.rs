//! The reasons for which `conclave cluster up` changes nothing.

/// A state that needs a person's decision. The texts are names from the description.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum Refusal {
    #[error(
        "this cluster was initialized, but none of its nodes has data any more. A new cluster could not decrypt anything; restore this one with the safe and `conclave backup restore` (guides/restore.md)"
    )]
    AllDataLost,
    #[error(
        "the backup location has backups of an earlier cluster. To get its keys back, use its safe and `conclave backup restore` (guides/restore.md). For a new cluster, choose another location"
    )]
    HasBackups,
    #[error(
        "the safe has the operator shares of another cluster; keep them, and name a new directory with --safe"
    )]
    HasShares,
    #[error(
        "{0} has or had a cluster that this directory does not know. Run the command in that cluster's directory, or without hosts and with its safe in --safe"
    )]
    ForeignNode(String),
    #[error(
        "{0} is a member, but its machine has no data. If its disk is only not mounted, mount it. If the data is lost, repeat this command with --replace {0}"
    )]
    DataLost(String),
    #[error(
        "{0} is an open member, but its machine in the description has no data. Check its address and data_dir; a member that serves is never replaced"
    )]
    StillOpen(String),
    #[error(
        "the certificate of {0} was revoked. If its machine may be stolen, see guides/stolen-node.md. Otherwise delete {0}.key and {0}.pem in /etc/conclave there, and repeat this command"
    )]
    Revoked(String),
    #[error(
        "no node serves, and {0} has no usable certificate. Only the CA's key can give it one now (guides/certificates.md#after-all-node-certificates-have-expired)"
    )]
    Expired(String),
    #[error(
        "{node}: a member cannot change `{setting}` in this way; undo the edit, and see guides/nodes.md"
    )]
    FixedSetting { node: String, setting: String },
    #[error(
        "{node} has its share under the seal {seal}, and could not open with this description; keep the section `seal.{seal}` until `conclave operator change-seal` is done (guides/auto-unseal.md)"
    )]
    SealMissing { node: String, seal: &'static str },
    #[error(
        "no node serves, and somebody has disabled the service of {0}. If the cluster was restored elsewhere, this node must never run again. Otherwise run `systemctl enable conclave` there"
    )]
    Disabled(String),
    #[error(
        "all nodes with data are running, but none serves with your certificate; run `source setup/client.env` and `conclave doctor`. To change the settings of a sealed node, stop it first"
    )]
    NotServing,
    #[error(
        "{0}: the nodes do not all reach the same storage there. Mount one network directory on all machines, or name a bucket"
    )]
    NotShared(&'static str),
    #[error(
        "the machine of agents.{0} already runs an agent for somebody else; choose another machine"
    )]
    ForeignAgent(String),
}
