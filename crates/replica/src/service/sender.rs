//! Validation of senders and messages, shared by several RPCs.

use conclave_proto::raft as proto;
use tonic::Status;

use crate::codec::CodecError;
use crate::core::Core;
use crate::network::{PeerCaller, is_possible};

/// Checks the vote of a leader or candidate, and records the sender's disk position (durable vote
/// and log end). A sender whose position is lower than before its restart is refused: its disk was
/// rolled back, and may have lost acknowledged entries.
pub(super) fn check_sender(
    core: &Core,
    vote: Option<&proto::Vote>,
    position: Option<&proto::DiskPosition>,
    caller: Option<&PeerCaller>,
) -> Result<(), Status> {
    let Some(vote) = vote else { return Ok(()) };
    // If this node does not know the Raft id, it cannot tell whether the id belongs to the caller.
    // Record no position then: a false position would lock out the real owner of the id.
    if !core.check_vote(caller, vote)? {
        return Ok(());
    }
    core.rollback.record(vote.leader, position).map_err(|rolled_back| {
        tracing::error!(error = %rolled_back, "ignoring a node whose disk was rolled back: replace the node with `conclave node replace`");
        Status::failed_precondition(rolled_back.to_string())
    })
}

impl Core {
    /// Checks that the caller uses its own Raft id and a possible term. Returns false if this node
    /// does not know the Raft id.
    pub(crate) fn check_vote(
        &self,
        caller: Option<&PeerCaller>,
        vote: &proto::Vote,
    ) -> Result<bool, Status> {
        if !is_possible(vote.term, self.clock.own_ms()) {
            return Err(Status::invalid_argument(format!("term {} is impossible", vote.term)));
        }
        let Some(caller) = caller else { return Ok(true) };
        match self.node(vote.leader) {
            Some(node) if node.name != caller.name => Err(Status::permission_denied(format!(
                "{} does not have the Raft id {}",
                caller.name, vote.leader
            ))),
            known => Ok(known.is_some()),
        }
    }
}

/// The status for a message that cannot be decoded. A retry would fail too, so the code is not
/// retryable.
pub(crate) fn malformed(error: CodecError) -> Status {
    Status::invalid_argument(error.to_string())
}
