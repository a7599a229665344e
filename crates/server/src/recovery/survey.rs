//! Asks the other members of a stopped standby, with the standby's certificate and root keys.

use std::time::Duration;

use conclave_proto::peer::{GetNodeInfoRequest, NodeStatusRequest, NodeStatusResponse};
use conclave_proto::record::Member;
use conclave_replica::fence::verdict::{LogPosition, MemberAnswer, PeerReport, SURVEY_WINDOW};
use conclave_replica::fence::{BootTime, boot_time};
use conclave_seal::membership::RecoveryCheck;
use conclave_seal::{DomainId, RaftId};
use conclave_transport::call;

use crate::peer::client::STATUS_TIMEOUT;
use crate::peer::dialer::{Dialer, RequiredProof};

/// The standby as a caller of its peers.
pub(super) struct Surveyor {
    pub(super) dialer: Dialer,
    pub(super) domain: DomainId,
    pub(super) raft_id: RaftId,
    pub(super) recoveries: RecoveryCheck,
}

impl Surveyor {
    /// `began` is the start of the whole survey.
    pub(super) async fn ask(&self, member: &Member, began: BootTime) -> MemberAnswer {
        // The time limit of a call lets an answer through that has waited for a paused process.
        let fetch_in_time = async {
            let status = self.fetch_status(member, RequiredProof::Open).await;
            status.filter(|_| boot_time() <= began + SURVEY_WINDOW)
        };
        let (proven, claimed, is_promoted) = tokio::join!(
            fetch_in_time,
            self.fetch_status(member, RequiredProof::None),
            self.shows_later_recovery(member),
        );
        let answer = match (is_promoted, proven, claimed) {
            (Some(true), ..) => PeerReport::Promoted,
            (_, Some(status), _) if status.has_quorum => PeerReport::Serving,
            (_, Some(status), _) => PeerReport::Proven {
                fenced: status.fenced_ms.map(Duration::from_millis),
                log: log_end(&status),
            },
            (None, None, None) => PeerReport::Silent,
            (_, None, claimed) => PeerReport::Unproven { log: claimed.as_ref().map(log_end) },
        };
        MemberAnswer { name: member.name.clone(), raft_id: member.raft_id, answer }
    }

    async fn fetch_status(
        &self,
        member: &Member,
        required: RequiredProof,
    ) -> Option<NodeStatusResponse> {
        let to = Some((self.domain, RaftId(member.raft_id)));
        let mut client = self.dialer.client(&member.name, &member.peer, to, required).ok()?;
        let is_survey = required == RequiredProof::Open;
        let request = NodeStatusRequest { requester: self.raft_id.0, is_survey };
        call(STATUS_TIMEOUT, client.node_status(request)).await.ok()
    }

    /// `None` without an answer. A promoted node has another root key, so the operators' signatures
    /// are the only proof.
    async fn shows_later_recovery(&self, member: &Member) -> Option<bool> {
        let client = self.dialer.client(&member.name, &member.peer, None, RequiredProof::None);
        let info = call(STATUS_TIMEOUT, client.ok()?.get_node_info(GetNodeInfoRequest {})).await;
        Some(self.recoveries.is_left_behind(&info.ok()?.recovery))
    }
}

fn log_end(status: &NodeStatusResponse) -> LogPosition {
    LogPosition {
        term: status.last_log_term,
        leader: status.last_log_leader,
        index: status.last_log_index,
    }
}
