//! The exchange of Shamir shares between members, as requester and as releaser.
//!
//! A restarted node first decrypts its own share of the root key, and then needs the shares of
//! other *holders* (members with a share) to reach the threshold. `reconcile::shares` calls
//! `request_shares` until the node has the root key. A *dealing* is one sharing of a root key, and
//! its number is the *epoch*. Each exchange has these steps:
//!
//! 1. The requester gets a nonce from the releaser (`issue_challenge`).
//! 2. The requester signs a request with a key derived from its own share (`fetch_share`).
//! 3. The releaser checks the signature, and *releases* its share: the response has the share,
//!    encrypted to a one-time key of the requester (`release_own_share`).
//!
//! A release needs no quorum, because no quorum exists after a restart of all nodes. Each node
//! releases only its own share, and only to a holder of the newest known dealing. A member that has
//! missed a pending dealing gets its escrowed share with the request, and releases that.

use std::sync::Arc;
use std::time::Duration;

use conclave_api::error::{ErrorKind, RequestError, permission_denied, precondition, unavailable};
use conclave_audit::action::AuditAction;
use conclave_crypto::SystemEntropy;
use conclave_crypto::sharing::Share;
use conclave_proto::peer::{
    ReleaseShareRequest, ReleaseShareResponse, ShareChallengeRequest, ShareChallengeResponse,
};
use conclave_replica::PeerNode;
use conclave_seal::exchange::{Participants, ReleaseError, request_share};
use conclave_seal::rules::{self, Custody};
use conclave_seal::{EpochNumber, RaftId, SealState, ShareEpoch, pending_wraps};
use conclave_transport::{CallError, call};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::timeout;
use tonic::Code;
use tracing::debug;

use crate::execute::rate_limit::check_rate;
use crate::execute::system_events::{SystemEvent, record_or_defer_event};
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::peer::dialer::RequiredProof;
use crate::unseal::effects::apply_effects;

/// How long one member may take to release its share.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// After this wait, the next holder is asked too, so that an unreachable holder does not delay the
/// opening.
const NEXT_HOLDER_AFTER: Duration = Duration::from_millis(250);

/// Requests shares for each missing root key, once from each other holder. The seal reconstructs
/// the root key as soon as enough shares have arrived.
pub(crate) async fn request_shares(node: &Arc<Node>, hosted: &Arc<HostedDomain>) {
    // Use Raft's membership, which reaches the disk before the matching records are applied.
    let nodes = hosted.replica.status().nodes;
    // A single node needs no other share.
    let effects = hosted.seal().reopen();
    if let Err(error) = apply_effects(hosted, effects) {
        tracing::error!(%error, "cannot save this node's key share: check the disk");
    }
    let wanted: Vec<ShareEpoch> =
        hosted.seal().dealings_to_collect().into_iter().cloned().collect();
    let mut missing = Vec::new();
    for epoch in wanted {
        // Each release is audited, so a share is requested only until it has arrived.
        let is_wanted =
            |id| id != hosted.raft_id() && !hosted.seal().has_collected(epoch.number, id);
        let others: Vec<_> = epoch.holders.iter().filter(|it| is_wanted(it.raft_id)).collect();
        let mut others =
            others.iter().filter_map(|it| Some((it.raft_id, nodes.get(&it.raft_id.0)?)));
        let (epoch, mut pending) = (&epoch, FuturesUnordered::new());
        while hosted.seal().dealings_to_collect().iter().any(|wanted| wanted.number == epoch.number)
        {
            if let Some((releaser, PeerNode { name, peer })) = others.next() {
                pending.push(async move {
                    (releaser, name, fetch_share(node, hosted, epoch, releaser, name, peer).await)
                });
            }
            let Ok(response) = timeout(NEXT_HOLDER_AFTER, pending.next()).await else { continue };
            let Some((releaser, name, share)) = response else { break };
            let effects =
                share.map(|share| hosted.seal().on_share_received(releaser, epoch.number, share));
            match effects {
                Ok(Ok(effects)) => {
                    if let Err(error) = apply_effects(hosted, effects) {
                        tracing::error!(%error, "cannot save this node's key share: check the disk");
                    }
                }
                Ok(Err(reason)) => missing.push(format!("{name}: {reason}")),
                Err(error) => missing.push(format!("{name}: {}", error.message)),
            }
        }
    }
    let waits = hosted.seal().wait_reason();
    // If the node was sealed meanwhile, keep the reason for the sealing in the status.
    let is_opening = hosted.seal().state() == SealState::ShareReady;
    if is_opening && !waits.is_empty() {
        debug!(waits, ?missing, "not enough shares yet");
        hosted.set_detail(if missing.is_empty() {
            waits
        } else {
            format!("{waits}; {}", missing.join("; "))
        });
    }
}

async fn fetch_share(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    epoch: &ShareEpoch,
    releaser: RaftId,
    name: &str,
    addr: &str,
) -> Result<Share, RequestError> {
    let mut client = node.dialer.client(
        name,
        addr,
        Some((hosted.domain_id(), releaser)),
        RequiredProof::None,
    )?;
    let requester = hosted.raft_id();
    let wraps = hosted.pending_wraps()?;
    let escrowed_share = wraps.and_then(|it| pending_wraps::offer_to(&it, epoch.number, releaser));
    let wanted = ShareChallengeRequest {
        requester: requester.0,
        epoch: epoch.number.0,
        has_escrowed_share: escrowed_share.is_some(),
    };
    let challenge =
        call(RELEASE_TIMEOUT, client.share_challenge(wanted)).await.map_err(no_share)?;
    let nonce = challenge
        .nonce
        .as_slice()
        .try_into()
        .map_err(|_| unavailable("the challenge is malformed"))?;
    let participants = Participants { requester, releaser };
    let (pending, request) = {
        let seal = hosted.seal();
        let own = seal
            .own_share(epoch.number)
            .ok_or_else(|| unavailable("this node is sealed again, or the root key changed"))?;
        request_share(
            own,
            hosted.domain_id(),
            epoch.number,
            participants,
            nonce,
            &mut SystemEntropy,
        )
    };
    let request = ReleaseShareRequest { escrowed_share, ..request };
    let response = call(RELEASE_TIMEOUT, client.release_share(request)).await.map_err(no_share)?;
    pending.receive(&response, epoch).map_err(|reason| unavailable(reason.to_string()))
}

/// Describes a failed call without the other node's own text. The status of this node shows the
/// error to operators, and an impostor with the holder's TLS key could have written the text.
fn no_share(error: CallError) -> RequestError {
    match (error.is_from_peer, error.code) {
        (false, _) => unavailable(error.message),
        (true, Code::Unavailable) => unavailable("says that it is sealed itself"),
        (true, Code::NotFound) => unavailable("says that it lacks its own share of this root key"),
        (true, code) => unavailable(format!(
            "refuses this node with {code:?}; if an open node confirms an exclusion, use `conclave node replace`"
        )),
    }
}

/// Issues a nonce for a share request.
pub(crate) fn issue_challenge(
    hosted: &HostedDomain,
    caller: &str,
    request: &ShareChallengeRequest,
) -> Result<ShareChallengeResponse, RequestError> {
    let requester = RaftId(request.requester);
    check_name(hosted, caller, requester)?;
    let seal = hosted.seal();
    if seal.state() == SealState::Sealed {
        return Err(unavailable("this node is sealed itself"));
    }
    let now_ms = hosted.replica.own_clock_ms();
    if request.has_escrowed_share && hosted.holds_root() {
        let nonce = hosted.releaser.challenge_for_escrow(requester, now_ms);
        return Ok(ShareChallengeResponse { nonce: nonce.to_vec() });
    }
    // Unlike a refused release, this refusal writes no audit entry. The requester asks again and again.
    let epoch = EpochNumber(request.epoch);
    let is_member = rules::may_release(&*seal, requester, epoch);
    if request.epoch != 0 && is_member && seal.own_share(epoch).is_none() {
        let reason = format!("this node has unwrapped no share of root key {epoch}");
        return Err(RequestError::new(ErrorKind::NotFound, reason));
    }
    let nonce = hosted
        .releaser
        .challenge(requester, &seal, now_ms)
        .map_err(|refusal| precondition(refusal.to_string()))?;
    Ok(ShareChallengeResponse { nonce: nonce.to_vec() })
}

/// Releases this node's share to a requester with proof of its own share.
pub(crate) async fn release_own_share(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    caller: &str,
    request: &ReleaseShareRequest,
) -> Result<ReleaseShareResponse, RequestError> {
    let requester = RaftId(request.requester);
    check_name(hosted, caller, requester)?;
    let released = release(node, hosted, request);
    if released.is_err() {
        // Refusals are rate-limited, because each refusal writes an audit entry. Valid requests are
        // exempt: an attacker with the requester's TLS key could otherwise exhaust the limit and keep the
        // requester sealed.
        check_rate(node, &node.throttles.unseal, &format!("node/{caller}"))?;
    }
    let event = SystemEvent {
        action: AuditAction::ReleaseShare.name(),
        resources: vec![hosted.name.clone(), caller.to_owned()],
        parameters: vec![
            ("epoch", request.epoch.to_string()),
            ("requester", requester.to_string()),
        ],
        refused: released.as_ref().err().map(ToString::to_string).unwrap_or_default(),
        ..SystemEvent::default()
    };
    record_or_defer_event(hosted, event).await;
    released.map_err(|refusal| permission_denied(refusal.to_string()))
}

/// Answers with the share from this node's file, or else with its escrowed share from the request.
fn release(
    node: &Node,
    hosted: &HostedDomain,
    request: &ReleaseShareRequest,
) -> Result<ReleaseShareResponse, ReleaseError> {
    let (seal, now_ms) = (hosted.seal(), hosted.replica.own_clock_ms());
    let own = seal.own_share(EpochNumber(request.epoch));
    let escrowed = request.escrowed_share.as_ref().filter(|_| own.is_none()).and_then(|offer| {
        let roots = hosted.credentials.roots();
        pending_wraps::open_offer(hosted.domain_id(), offer, seal.me(), &node.enrolment, &roots)
    });
    match &escrowed {
        Some((dealing, share)) => {
            let release = hosted.releaser.check_against(request, &seal, Some(dealing), now_ms)?;
            release.respond(share, &mut SystemEntropy)
        }
        None => {
            let release = hosted.releaser.check(request, &seal, now_ms)?;
            release.respond(own.ok_or(ReleaseError::OwnShare)?, &mut SystemEntropy)
        }
    }
}

/// Checks the name in the certificate against the requester's Raft id, if the id is known here.
fn check_name(hosted: &HostedDomain, caller: &str, requester: RaftId) -> Result<(), RequestError> {
    if hosted.roster()?.voter(requester.0).is_none_or(|member| member.name == caller) {
        return Ok(());
    }
    Err(permission_denied(format!("{caller} is not the member with Raft id {requester}")))
}
