//! The state and the role of a node. The messages carry both as text, so that a client can print a
//! value of a newer version.

use crate::peer::NodeStatusResponse;
use crate::text_enum::text_enum;
use crate::v1::{NodeStatus, UnsealProgress};

text_enum! {
    /// How far a node is from serving.
    NodeState {
        /// Has neither the root key nor its own share.
        Sealed = "sealed",
        /// Has its own share, and waits for the shares of other nodes.
        ShareReady = "share-ready",
        /// Has the root key.
        Open = "open",
        /// Claims to be open, without a proof of the root key.
        Unproven = "unproven",
        /// Does not answer.
        Unreachable = "unreachable",
    }
}

text_enum! {
    /// The part that a node has in its domain. An empty node has none.
    MemberRole {
        /// Votes, and holds a share of the root key.
        Voter = "voter",
        /// May have the root key, and copies the log. Not a voter yet.
        Admitted = "admitted",
        /// An admitted node that has yet to apply its own admission.
        Learner = "learner",
        /// Runs on the disk of a lost group, and waits for the end of the recovery.
        Recovered = "recovered",
    }
}

macro_rules! with_state {
    ($($message:ty),*) => {$(
        impl $message {
            /// `None` for a state that this version does not know.
            pub fn node_state(&self) -> Option<NodeState> {
                NodeState::parse(&self.state)
            }

            /// Whether the node reports `state`.
            pub fn is_in(&self, state: NodeState) -> bool {
                self.state == state.as_str()
            }

            /// Whether the node has the root key.
            pub fn is_open(&self) -> bool {
                self.is_in(NodeState::Open)
            }
        }
    )*};
}
with_state!(NodeStatus, NodeStatusResponse, UnsealProgress);

impl NodeStatus {
    /// Whether the node reports `role`.
    pub fn has_role(&self, role: MemberRole) -> bool {
        MemberRole::parse(&self.role) == Some(role)
    }

    /// Whether the node votes, and holds a share of the root key.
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
