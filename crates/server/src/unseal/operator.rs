//! `conclave operator unseal` and `conclave operator seal`.

use std::sync::Arc;

use conclave_crypto::{Secret, SystemEntropy};
use conclave_kms::{AdminAction, AdminStep, Caller, Request};
use conclave_proto::v1::UnsealProgress;
use conclave_seal::SealState;
use conclave_seal::node::UnsealError;
use conclave_seal::operator_share::OPERATOR_SHARES_MAX;
use conclave_seal::start_code::{Method, ReplyKey, SHARE_SEPARATOR, decrypt_request};
use prost::Message;
use tracing::{info, warn};

use crate::error::{ErrorKind, RequestError, precondition};
use crate::execute::request::{commit_request, would_succeed};
use crate::execute::system_events::{SystemEvent, record_or_defer_event};
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::unseal::effects::apply_effects_for_request;

/// The operator shares of one request. Wiped on drop.
pub(crate) struct SubmittedShares(Secret);

impl SubmittedShares {
    /// Decrypts a request with the start key.
    ///
    /// # Errors
    /// If the request is for another process or method, or has too many shares.
    pub(crate) fn decrypt(
        node: &Node,
        method: Method,
        encrypted: &[u8],
    ) -> Result<(Self, ReplyKey), RequestError> {
        let (text, reply_key) = decrypt_request(method, encrypted, &node.start_keys().key)
            .map_err(|_| share_refused(UnsealError::NotEncryptedToThisNode))?;
        let shares = Self(text);
        if shares.iter().count() > usize::from(OPERATOR_SHARES_MAX) {
            return Err(precondition("at most 16 operator shares in one call"));
        }
        Ok((shares, reply_key))
    }

    /// The texts of the shares. Invalid UTF-8 counts as one empty share.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        std::str::from_utf8(self.0.expose()).unwrap_or_default().split(SHARE_SEPARATOR)
    }
}

/// The error for a refused operator share.
pub(crate) fn share_refused(reason: impl Into<UnsealError>) -> RequestError {
    match reason.into() {
        reason @ (UnsealError::NotCaughtUp | UnsealError::NoShare) => {
            precondition(reason.to_string())
        }
        reason => RequestError::named(
            ErrorKind::InvalidArgument,
            "ValidationException",
            reason.to_string(),
        ),
    }
}

/// Accepts operator shares, which stay in memory for ten minutes. The shares themselves authorize
/// the call. Returns the encrypted response.
pub(crate) async fn unseal_node(
    node: &Node,
    hosted: &Arc<HostedDomain>,
    caller: &Caller,
    encrypted: &[u8],
) -> Result<Vec<u8>, RequestError> {
    if let Some(reason) = hosted.unseal_disabled() {
        return Err(precondition(reason));
    }
    let before = hosted.state();
    let entered = enter_shares(node, hosted, encrypted);
    hosted.shares_changed.notify_one();
    let state = hosted.state();
    if entered.is_err() || state != before {
        let refused = entered.as_ref().err().map(|error| error.message.clone());
        match &refused {
            None => info!(state = state.as_str(), "operator shares entered"),
            Some(reason) => warn!(reason, "operator shares refused"),
        }
        let event = SystemEvent {
            parameters: vec![("state", state.as_str().to_owned())],
            refused: refused.unwrap_or_default(),
            ..SystemEvent::by(caller, "Unseal", vec![hosted.name.clone()])
        };
        record_or_defer_event(hosted, event).await;
    }
    let seal = hosted.seal();
    let response = UnsealProgress {
        state: state.as_str().to_owned(),
        progress: seal.operator_shares_held().into(),
        threshold: seal.operator_record().map_or(0, |it| it.split.threshold()).into(),
    };
    Ok(entered?.encrypt(&response.encode_to_vec(), &mut SystemEntropy))
}

fn enter_shares(
    node: &Node,
    hosted: &Arc<HostedDomain>,
    encrypted: &[u8],
) -> Result<ReplyKey, RequestError> {
    let start_keys = node.start_keys();
    let (shares, reply_key) = SubmittedShares::decrypt(node, Method::Unseal, encrypted)?;
    for share in shares.iter() {
        let now_ms = hosted.replica.own_clock_ms();
        let mut seal = hosted.seal();
        if !Arc::ptr_eq(&start_keys, &node.start_keys()) {
            return Err(precondition("an operator has sealed this node meanwhile"));
        }
        let effects = seal.unseal_with_share(share, now_ms).map_err(share_refused)?;
        drop(seal);
        apply_effects_for_request(hosted, effects)?;
    }
    Ok(reply_key)
}

/// Wipes every key of this node. The applied records of this node decide who may seal the node. A
/// sealed node writes nothing into the domain, so the audit entry comes first; without a quorum,
/// the entry follows when the node is open again.
pub(crate) async fn seal_node(
    node: &Node,
    hosted: &Arc<HostedDomain>,
    caller: &Caller,
) -> Result<(), RequestError> {
    match hosted.state() {
        SealState::Sealed if hosted.seal().next_share_to_unwrap().is_some() => {
            return Err(precondition(
                "this node opens when its HSM answers, and cannot tell who is an operator; stop its process to keep it sealed",
            ));
        }
        SealState::Sealed => return Ok(()),
        // A sealed node cannot read the roles. Operator shares are in memory only: a stop of the
        // process wipes them.
        SealState::ShareReady => {
            return Err(precondition(
                "this node is share-ready, so it cannot tell who is an operator; stop its process to seal it",
            ));
        }
        SealState::Open => {}
    }
    let request = Request::from(AdminStep {
        action: AdminAction::SealNode,
        resources: vec![hosted.name.clone()],
        parameters: Vec::new(),
        guards: std::collections::BTreeMap::new(),
        writes: Vec::new(),
    });
    if !would_succeed(hosted, caller, &request)? {
        // A denial is audited like every operation. The roles may change before the audit entry is
        // committed.
        let age = std::time::Duration::ZERO;
        let outcome =
            commit_request(hosted, &node.request_counters, caller, age, &request, None).await?;
        outcome.into_response(&hosted.domain_name())?;
    }
    record_or_defer_event(hosted, SystemEvent::by(caller, "SealNode", vec![hosted.name.clone()]))
        .await;
    node.wipe_by_operator(hosted);
    // The audit entry names the caller. The node's log has more readers, so the log names only the
    // certificate.
    warn!(certificate_serial = caller.certificate_serial, "sealed by an operator: all keys wiped");
    Ok(())
}
