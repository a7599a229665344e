//! The state and the role of a node. The messages carry both as text, so that a client can print a
//! value of a newer version.

use crate::peer::NodeStatusResponse;
use crate::v1::{NodeStatus, UnsealProgress};

/// How far a node is from serving.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeState {
    /// Has neither the root key nor its own share.
    Sealed,
    /// Has its own share, and waits for the shares of other nodes.
    ShareReady,
    /// Has the root key.
    Open,
    /// Claims to be open, without a proof of the root key.
    Unproven,
    /// Does not answer.
    Unreachable,
}

impl NodeState {
    const ALL: [Self; 5] =
        [Self::Sealed, Self::ShareReady, Self::Open, Self::Unproven, Self::Unreachable];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Sealed => "sealed",
            Self::ShareReady => "share-ready",
            Self::Open => "open",
            Self::Unproven => "unproven",
            Self::Unreachable => "unreachable",
        }
    }

    /// `None` for a state that this version does not know.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.as_str() == text)
    }
}

/// The part that a node has in its domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberRole {
    /// Votes, and holds a share of the root key.
    Voter,
    /// May have the root key, and copies the log. Not a voter yet.
    Admitted,
    /// An admitted node that has yet to apply its own admission.
    Learner,
    /// Runs on the disk of a lost group, and waits for the end of the recovery.
    Recovered,
}

impl MemberRole {
    const ALL: [Self; 4] = [Self::Voter, Self::Admitted, Self::Learner, Self::Recovered];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Admitted => "admitted",
            Self::Learner => "learner",
            Self::Recovered => "recovered",
        }
    }

    /// `None` for an empty node, and for a role that this version does not know.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.as_str() == text)
    }
}

macro_rules! with_state {
    ($($message:ty),*) => {$(
        impl $message {
            pub fn node_state(&self) -> Option<NodeState> {
                NodeState::parse(&self.state)
            }

            pub fn is_in(&self, state: NodeState) -> bool {
                self.state == state.as_str()
            }

            pub fn is_open(&self) -> bool {
                self.is_in(NodeState::Open)
            }
        }
    )*};
}
with_state!(NodeStatus, NodeStatusResponse, UnsealProgress);

impl NodeStatus {
    pub fn has_role(&self, role: MemberRole) -> bool {
        MemberRole::parse(&self.role) == Some(role)
    }

    pub fn is_voter(&self) -> bool {
        self.has_role(MemberRole::Voter)
    }

    /// The node's version as `conclave --version` prints it, with the commit if that is known.
    /// Empty if the node does not answer.
    pub fn version_with_commit(&self) -> String {
        match self.commit.as_str() {
            "" => self.version.clone(),
            commit => format!("{} ({commit})", self.version),
        }
    }
}
