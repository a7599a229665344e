//! Answers the poll of a fenced member. A fenced node answers too.

use std::sync::Arc;
use std::time::Duration;

use conclave_proto::peer::{
    PollFenceRequest, PollFenceResponse, ReadIndexRequest, read_index_response,
};
use tonic::Status;

use crate::codec;
use crate::core::Core;
use crate::types::Membership;

/// Leaves time for the answer within the window of the poll.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn answer_poll(
    core: &Arc<Core>,
    request: PollFenceRequest,
) -> Result<PollFenceResponse, Status> {
    let has_quorum = request.confirm_quorum && confirm_quorum(core).await;
    Ok(PollFenceResponse { has_quorum, ..core.describe_for_poll()?.1 })
}

/// Commits an empty entry. The quorum monitor alone is no evidence: a node that wakes from a pause
/// remembers a quorum from before the promotion.
async fn confirm_quorum(core: &Arc<Core>) -> bool {
    if !core.quorum.has_quorum() {
        return false;
    }
    let response = core.call_leader(ReadIndexRequest {}, CONFIRM_TIMEOUT).await;
    response.is_ok_and(|it| matches!(it.result, Some(read_index_response::Result::LogIndex(_))))
}

impl Core {
    /// The newest configuration in the log, and this node's answer without a quorum.
    pub(crate) fn describe_for_poll(&self) -> Result<(Membership, PollFenceResponse), Status> {
        let membership = self.metrics().membership_config.membership().clone();
        // Raft's metrics are empty during the first moments, and no voter would be missing.
        if membership.voter_ids().next().is_none() || self.is_stopped() {
            return Err(Status::unavailable("this node is starting or stopping"));
        }
        let response = PollFenceResponse {
            has_quorum: false,
            last_log_id: self.log_tail.last_log_id().as_ref().map(codec::log_id_to_proto),
            voters: membership.voter_ids().collect(),
            challenge: self.readiness.fence_challenge().map(Vec::from).unwrap_or_default(),
            resume: self.resume.lock().clone(),
        };
        Ok((membership, response))
    }
}
