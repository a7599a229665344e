//! The calls with which the server drives the [fence](crate::fence), and the poll of the members.

use conclave_proto::peer::{PollFenceRequest, PollFenceResponse};
use conclave_proto::seal::SignedApproval;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};

use super::{Replica, UnappliedPlacement};
use crate::codec;
use crate::fence::{Challenge, FenceStatus, POLL_WINDOW, Poll, PollResponse, boot_time};
use crate::types::{PeerNode, RaftId};

/// The result of a poll. Only members with a proof of the root key have answered.
#[derive(Clone, Debug, Default)]
pub struct PollOutcome {
    /// The names of the voters without an answer.
    pub silent_voters: Vec<String>,
    /// Whether a majority of the voters has answered, this node included.
    pub is_majority: bool,
    /// The name and the challenge of each fenced node, this node included.
    pub challenges: Vec<(String, Challenge)>,
    /// The operators' statements that the members pass on. Not verified.
    pub statements: Vec<SignedApproval>,
}

impl Replica {
    /// The writes of the placement that were in the log, but not applied, at the start.
    pub fn unapplied_placements(&self) -> &[UnappliedPlacement] {
        &self.unapplied_placements
    }

    /// Fences a replica that has just started, and is still sealed.
    pub fn fence_at_start(&self) {
        self.core.readiness.change_fence(|fence, now| fence.raise_at_start(now));
    }

    /// Tells the replica whether the domain needs a fence. Must be called regularly: after a call
    /// with `true`, the replica fences itself unless a further call finds a quorum in time.
    pub fn renew_fence_lease(&self, is_needed: bool) {
        // A node that catches up has contact with a quorum, but is not ready.
        let has_quorum = self.core.quorum.has_quorum();
        self.core.readiness.change_fence(|fence, now| fence.renew(is_needed, has_quorum, now));
    }

    /// Like [`Self::renew_fence_lease`], after a member has reported a quorum outside Raft. Lifts
    /// no fence.
    pub fn renew_fence_lease_on_report(&self, is_needed: bool) {
        self.core.readiness.change_fence(|fence, now| fence.renew(is_needed, true, now));
    }

    /// `None` unless the replica is fenced. A sealed replica can be fenced too.
    pub fn fence(&self) -> Option<FenceStatus> {
        self.core.readiness.fence()
    }

    /// Lifts the fence if `signed` has its challenge, and returns the lifted fence. The caller must
    /// have verified an operator's signature over `signed`.
    pub fn lift_fence(&self, signed: &[Challenge]) -> Option<FenceStatus> {
        self.core.readiness.change_fence(|fence, now| fence.lift_by_operator(signed, now))
    }

    /// Ends all statements that operators have signed for this replica's fence. Must be called
    /// before [`Self::fence`] is read for the survey of a promotion.
    pub fn answer_survey(&self) {
        self.core.readiness.change_fence(|fence, _| fence.answer_survey());
    }

    /// Adds an operator's statement to this replica's answers to polls.
    pub fn pass_on(&self, statement: SignedApproval) {
        *self.core.resume.lock() = Some(statement);
    }

    /// Polls the members. Lifts the fence and returns `None` as soon as the answers allow it.
    pub fn poll_to_lift_fence(&self) -> BoxFuture<'_, Option<PollOutcome>> {
        self.poll_members(true).boxed()
    }

    /// Polls the members, and changes nothing.
    pub fn list_fences(&self) -> BoxFuture<'_, PollOutcome> {
        self.poll_members(false).map(Option::unwrap_or_default).boxed()
    }

    async fn poll_members(&self, may_lift: bool) -> Option<PollOutcome> {
        let (core, began) = (&self.core, boot_time());
        let mut outcome = PollOutcome::default();
        let Ok((membership, own)) = core.describe_for_poll() else { return Some(outcome) };
        outcome.collect(&core.config.name, &own);
        let mut poll = Poll::begin(core.own_id(), parse_answer(&own), began);
        let others = membership.nodes().filter(|(id, _)| **id != core.own_id());
        let mut calls = FuturesUnordered::new();
        for (id, node) in others {
            calls.push(async move { (*id, node, self.ask(*id, node, may_lift).await) });
        }
        loop {
            let lift = || core.readiness.change_fence(|fence, now| fence.lift_by_poll(&poll, now));
            if let Some(reason) = may_lift.then(lift).flatten() {
                tracing::info!(reason, "the fence is lifted");
                return None;
            }
            match calls.next().await {
                Some((id, node, Some(response))) => {
                    poll.record(id, parse_answer(&response));
                    outcome.collect(&node.name, &response);
                }
                Some(_) => {}
                None => break,
            }
        }
        let silent = poll.silent_voters();
        for id in &silent {
            let name = membership.get_node(id).map(|node| node.name.clone());
            outcome.silent_voters.push(name.unwrap_or_else(|| format!("Raft id {id}")));
        }
        let mut voter_sets = membership.get_joint_config().iter();
        outcome.is_majority = voter_sets.all(|set| set.difference(&silent).count() * 2 > set.len());
        Some(outcome)
    }

    /// The dialer demands the proof of the root key, and the call names the Raft id. So neither an
    /// impostor nor a promoted node answers.
    async fn ask(
        &self,
        id: RaftId,
        node: &PeerNode,
        confirm_quorum: bool,
    ) -> Option<PollFenceResponse> {
        let mut client = self.core.peers.client(id, node).ok()?;
        let call = client.poll_fence(PollFenceRequest { confirm_quorum });
        Some(tokio::time::timeout(POLL_WINDOW, call).await.ok()?.ok()?.into_inner())
    }
}

impl PollOutcome {
    fn collect(&mut self, name: &str, response: &PollFenceResponse) {
        let challenge = Challenge::try_from(&response.challenge[..]).ok();
        self.challenges.extend(challenge.map(|challenge| (name.to_owned(), challenge)));
        self.statements.extend(response.resume.clone());
    }
}

fn parse_answer(response: &PollFenceResponse) -> PollResponse {
    PollResponse {
        has_quorum: response.has_quorum,
        last_log_id: response.last_log_id.as_ref().map(codec::log_id_from_proto),
        voters: response.voters.iter().copied().collect(),
    }
}
