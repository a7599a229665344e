//! A new node with a join token asks the members to add the node, until one member has done so.

use std::sync::{Arc, Weak};
use std::time::Duration;

use conclave_proto::peer::JoinRequest;
use conclave_proto::seal::JoinPeer;
use conclave_transport::{call, shutdown_requested};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::error::{ErrorKind, RequestError};
use crate::node::Node;
use crate::node::join_token::JoinTokenFile;
use crate::peer::dialer::RequiredProof;

/// Between attempts, each at the next member.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// After a refusal, because each refusal is an audit entry.
const RETRY_INTERVAL_AFTER_REFUSAL: Duration = Duration::from_secs(10);
/// Until the log says that this node is a member.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a member may take to add this node: the node first copies all records.
const JOIN_TIMEOUT: Duration = Duration::from_secs(700);

pub(crate) fn start_joining(node: &Arc<Node>, file: JoinTokenFile, stop: watch::Receiver<bool>) {
    tokio::spawn(file.run(Arc::downgrade(node), stop));
}

impl JoinTokenFile {
    /// Asks one member after the other until this node is a member. Then the process gets new start keys, because others may
    /// have the token.
    async fn run(self, node: Weak<Node>, mut stop: watch::Receiver<bool>) {
        let mut last_error = String::new();
        let mut again = false;
        let mut members = self.token.peers.iter().cycle();
        while let (Some(node), Some(member)) = (node.upgrade(), members.next()) {
            if is_member(&node) {
                info!("this node is a member; delete the file of its join token");
                return node.renew_start_keys();
            }
            let pause = match self.request_join(&node, member, again).await {
                // The node learns from its log that it is a member.
                Ok(()) => POLL_INTERVAL,
                Err(error) => {
                    if last_error != error.message {
                        warn!(by = member.name, reason = error.message, "not added yet");
                        error.message.clone_into(&mut last_error);
                    }
                    if error.kind == ErrorKind::FailedPrecondition {
                        RETRY_INTERVAL_AFTER_REFUSAL
                    } else {
                        RETRY_INTERVAL
                    }
                }
            };
            again = true;
            drop(node);
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = shutdown_requested(&mut stop) => return,
            }
        }
    }

    async fn request_join(
        &self,
        node: &Arc<Node>,
        member: &JoinPeer,
        again: bool,
    ) -> Result<(), RequestError> {
        let wanted = RequiredProof::Domain(node.config.domain.unwrap_or(self.token.domain));
        let mut client = node.dialer.client(&member.name, &member.peer, None, wanted)?;
        let request = JoinRequest {
            peer: node.config.peer.advertise.clone(),
            approvals: self.approvals.clone(),
            again,
        };
        call(JOIN_TIMEOUT, client.join(request)).await?;
        Ok(())
    }
}

fn is_member(node: &Node) -> bool {
    node.hosted().is_some_and(|hosted| hosted.is_member())
}
