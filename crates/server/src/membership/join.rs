//! The new node's side of a join: with a join token, the node requests admission from each member
//! in turn.
//!
//! A *join token* is a file that lets a node join without a person at the machine. The file has the
//! addresses of members, the secret behind the node's *start keys* (the keys that identify the
//! process), and the operators' signed approvals for these keys. `Node::start` starts the loop if
//! the node has a token and no domain. The called member runs `membership::add`.

use std::sync::Arc;
use std::time::Duration;

use conclave_api::error::{ErrorKind, RequestError};
use conclave_proto::peer::JoinRequest;
use conclave_proto::seal::JoinPeer;
use conclave_transport::call;
use tracing::{info, warn};

use crate::node::Node;
use crate::node::join_token::JoinTokenFile;
use crate::peer::dialer::RequiredProof;

/// The pause before an attempt at the next member.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// A longer pause, because each refusal writes an audit entry.
const RETRY_INTERVAL_AFTER_REFUSAL: Duration = Duration::from_secs(10);
/// The pause after success, until the Raft log shows the membership.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a member may take to add this node: the node first copies all records.
const JOIN_TIMEOUT: Duration = Duration::from_secs(700);

pub(crate) fn start_joining(node: &Arc<Node>, file: JoinTokenFile) {
    let context = (Arc::clone(node), Arc::new(file));
    node.tasks.keep_running("joining", context, |(node, file)| async move { file.run(node).await });
}

impl JoinTokenFile {
    /// Calls the members in turn until this node is a member. Then generates new start keys,
    /// because others may have a copy of the join token.
    async fn run(&self, node: Arc<Node>) {
        let mut last_error = String::new();
        let mut retry = false;
        for member in self.token.peers.iter().cycle() {
            if is_member(&node) {
                info!("this node is a member; delete the file of its join token");
                return node.renew_start_keys().await;
            }
            let pause = match self.request_join(&node, member, retry).await {
                // The membership arrives through the Raft log.
                Ok(()) => POLL_INTERVAL,
                Err(error) => {
                    if last_error != error.message {
                        warn!(
                            by = member.name,
                            reason = error.message,
                            "cannot join the cluster yet, trying again"
                        );
                        error.message.clone_into(&mut last_error);
                    }
                    if error.kind == ErrorKind::FailedPrecondition {
                        RETRY_INTERVAL_AFTER_REFUSAL
                    } else {
                        RETRY_INTERVAL
                    }
                }
            };
            retry = true;
            tokio::time::sleep(pause).await;
        }
    }

    async fn request_join(
        &self,
        node: &Arc<Node>,
        member: &JoinPeer,
        retry: bool,
    ) -> Result<(), RequestError> {
        let wanted = RequiredProof::Domain(node.config.domain.unwrap_or(self.token.domain));
        let mut client = node.dialer.client(&member.name, &member.peer, None, wanted)?;
        let request = JoinRequest {
            peer: node.config.peer.advertise.clone(),
            approvals: self.approvals.clone(),
            retry,
        };
        call(JOIN_TIMEOUT, client.join(request)).await?;
        Ok(())
    }
}

fn is_member(node: &Node) -> bool {
    node.hosted().is_some_and(|hosted| matches!(hosted.is_member(), Ok(true)))
}
