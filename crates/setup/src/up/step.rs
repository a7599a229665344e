//! The steps of `conclave cluster up`.

use std::fmt;

use super::FIRST_ALIAS;

/// A step that is safe to interrupt. The texts are names from the description.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Creates the missing keys where they are used, and gets their certificates. Creates the CA of
    /// a new cluster. Ends the run if share holders must approve first.
    Certify {
        /// None of them has a usable certificate.
        nodes: Vec<String>,
        /// None of them has used or lost a certificate. In an existing cluster, each has its principal,
        /// without which a certificate of the issuing CA would never have rights.
        clients: Vec<String>,
    },
    /// Gives a node without data its configuration and its certificate.
    Install(String),
    /// Gives a node with data its new certificate.
    InstallCertificate(String),
    /// Changes these settings of a node, and keeps its certificates.
    Reconfigure(String, Vec<String>),
    /// Binds a node to the domain.
    SetDomainId(String),
    /// Starts a node that is stopped, or restarts one without data.
    Start(String),
    /// Runs or finishes `operator init`.
    Initialize,
    /// Restarts a voter once all others are open, and waits until it is open too.
    Restart(String),
    /// Stops all nodes and starts them, as a power cut would.
    RestartAll,
    /// Proves the shares in the safe.
    ProveShares,
    /// Turns the key journal on.
    StartJournal,
    /// Makes the nodes' new backup location the repository of the key journal.
    AdoptBackups,
    /// Creates [`FIRST_ALIAS`], unless it exists.
    CreateKey,
    /// Adds nodes, with the shares in the safe and the holders' approvals.
    AddNodes(Vec<String>),
    /// Likewise puts a node without data in the place of the member of its name.
    ReplaceNode(String),
    /// Ends the run, and prints what the share holders must approve.
    RequestApprovals(Vec<String>),
    /// Notes that a client still needs its certificate, and creates its principal.
    CreatePrincipal(String),
    /// Gives the agent of a client its first certificate if it has none, and these endpoints, and
    /// restarts it.
    StartAgent(String, Vec<String>),
    /// Waits for a backup, and verifies it.
    VerifyBackup,
    /// Notes that the steps of the first setup must never run again.
    EndFirstSetup,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Certify { nodes, clients } => {
                write!(f, "issue certificates for {}", [&nodes[..], clients].concat().join(", "))
            }
            Self::Install(node) => write!(f, "install {node}"),
            Self::InstallCertificate(node) => write!(f, "give {node} its new certificate"),
            Self::Reconfigure(node, settings) => {
                write!(f, "change the settings of {node}: {}", settings.join(", "))
            }
            Self::SetDomainId(node) => write!(f, "give {node} the domain id"),
            Self::Start(node) => write!(f, "start {node}"),
            Self::Initialize => f.write_str("initialize the cluster"),
            Self::Restart(node) => write!(f, "restart {node}"),
            Self::RestartAll => f.write_str("restart all nodes at once, as after a power cut"),
            Self::ProveShares => f.write_str("prove the operator shares"),
            Self::StartJournal => f.write_str("turn the key journal on"),
            Self::AdoptBackups => {
                f.write_str("continue the backups and the key journal in the new location")
            }
            Self::CreateKey => write!(f, "create the key {FIRST_ALIAS}"),
            Self::AddNodes(nodes) => write!(f, "add {} to the cluster", nodes.join(", ")),
            Self::ReplaceNode(node) => {
                write!(
                    f,
                    "REPLACE the member {node} with an empty node, so that its old data never serves again"
                )
            }
            Self::RequestApprovals(nodes) => {
                write!(f, "stop, because share holders must approve {}", nodes.join(", "))
            }
            Self::CreatePrincipal(client) => write!(f, "create the principal {client}"),
            Self::StartAgent(client, _) => write!(f, "configure and start the agent of {client}"),
            Self::VerifyBackup => f.write_str("verify a backup"),
            Self::EndFirstSetup => f.write_str("note that the cluster is ready for use"),
        }
    }
}
