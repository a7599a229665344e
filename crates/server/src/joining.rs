//! A new node with a join token asks the members to add the node, until one member has done so.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use conclave_proto::peer::JoinRequest;
use conclave_proto::seal::{JoinPeer, SignedApproval};
use conclave_seal::JoinToken;
use conclave_seal::join_token::FILE_LEN_MAX;
use tokio::sync::watch;
use tonic::{Code, Status};
use tracing::{info, warn};
use zeroize::Zeroizing;

use crate::dialer::RequiredProof;
use crate::error::StartError;
use crate::listener::shutdown_requested;
use crate::node::Node;
use crate::peer;

/// Between attempts, each at the next member.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// After a refusal, because each refusal is an audit entry.
const RETRY_INTERVAL_AFTER_REFUSAL: Duration = Duration::from_secs(10);
/// Until the log says that this node is a member.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a member may take to add this node: the node first copies all records.
const JOIN_TIMEOUT: Duration = Duration::from_secs(700);

/// The types of tmpfs, ramfs and pipes, from statfs(2).
const MEMORY_FILE_SYSTEMS: [u32; 3] = [0x0102_1994, 0x8584_58f6, 0x5049_5045];

/// A join token with the approvals of its operators.
pub(crate) struct JoinTokenFile {
    pub(crate) token: JoinToken,
    approvals: Vec<SignedApproval>,
}

impl JoinTokenFile {
    /// Reads the file of a join token for the node `name`.
    pub(crate) fn read(path: &Path, name: &str) -> Result<Self, StartError> {
        let unusable = |reason: String| StartError::JoinToken { path: path.to_owned(), reason };
        let text = read_from_memory(path).map_err(|error| unusable(error.to_string()))?;
        let (token, approvals) =
            JoinToken::parse(&text).map_err(|error| unusable(error.to_string()))?;
        match token.name == name {
            true => Ok(Self { token, approvals }),
            false => Err(unusable(format!("it is for {}, and this node is {name}", token.name))),
        }
    }

    /// Asks one member after the other until this node is a member. Then the process gets new start keys, because others may
    /// have the token.
    pub(crate) async fn run(self, node: Weak<Node>, mut stop: watch::Receiver<bool>) {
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
                Err(status) => {
                    if last_error != status.message() {
                        warn!(by = member.name, reason = status.message(), "not added yet");
                        status.message().clone_into(&mut last_error);
                    }
                    if status.code() == Code::FailedPrecondition {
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
    ) -> Result<(), Status> {
        let wanted = RequiredProof::Domain(node.config.domain.unwrap_or(self.token.domain));
        let mut client = peer::client(node, &member.name, &member.peer, None, wanted)?;
        let request = JoinRequest {
            peer: node.config.peer.advertise.clone(),
            approvals: self.approvals.clone(),
            again,
        };
        peer::call(JOIN_TIMEOUT, client.join(request)).await.map(drop)
    }
}

/// Reads a file that is on no disk. With the node's TLS key, a join token is worth the root key, and a stolen disk or backup
/// must be worth nothing.
fn read_from_memory(path: &Path) -> io::Result<Zeroizing<String>> {
    let file = File::open(path)?;
    if !MEMORY_FILE_SYSTEMS.contains(&(rustix::fs::fstatfs(&file)?.f_type as u32)) {
        return Err(io::Error::other(
            "the file is on a disk, where a thief could find it; make a new token, and provide the token on a tmpfs such as /run, as a Kubernetes secret or through a pipe. The old token ends when the node joins",
        ));
    }
    let mut text = Zeroizing::new(String::new());
    match file.take(FILE_LEN_MAX as u64 + 1).read_to_string(&mut text)? {
        0..=FILE_LEN_MAX => Ok(text),
        _ => Err(io::Error::other("the file is too large")),
    }
}

fn is_member(node: &Node) -> bool {
    node.hosted().is_some_and(|hosted| hosted.is_member())
}
