//! `conclave operator unseal` and `conclave operator seal`.
//!
//! *Operator shares* are Shamir shares that people hold. Any k of them make the operator key, which
//! decrypts this node's own share of the root key. The node then moves from *sealed* to
//! *share-ready*, and becomes *open* after collecting the shares of other members. Sealing wipes
//! all keys from memory again.
//!
//! Operators encrypt their shares to the *start key*, which exists only in the memory of this
//! process. So an attacker with the node's TLS key cannot read the shares.

#![expect(clippy::disallowed_methods, reason = "parses submitted operator shares")]

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_api::error::{ErrorKind, RequestError, precondition};
use conclave_audit::action::AuditAction;
use conclave_crypto::Secret;
use conclave_kms::{AdminAction, AdminStep, Caller, Request};
use conclave_proto::Exception;
use conclave_proto::v1::UnsealProgress;
use conclave_seal::SealState;
use conclave_seal::node::UnsealError;
use conclave_seal::operator_share::OPERATOR_SHARES_MAX;
use conclave_seal::pool::genuine_numbers;
use conclave_seal::start_code::{SHARE_SEPARATOR, StartKeys};
use tracing::{info, warn};

use crate::execute::decide::would_succeed;
use crate::execute::request::commit_request;
use crate::execute::system_events::{
    SystemEvent, has_spare_room, record_or_defer_event, shares_parameter,
};
use crate::hosted::HostedDomain;
use crate::hosted::status_texts::RECOVERY_PENDING;
use crate::node::Node;
use crate::unseal::effects::apply_effects_for_request;

/// The operator shares of one request. Wiped on drop.
pub(crate) struct SubmittedShares {
    text: Secret,
    /// The keys that decrypted the request. `conclave operator seal` replaces the node's start keys.
    start_keys: Arc<StartKeys>,
}

impl SubmittedShares {
    /// # Errors
    /// If the request has too many shares.
    pub(crate) fn new(text: Secret, start_keys: Arc<StartKeys>) -> Result<Self, RequestError> {
        let shares = Self { text, start_keys };
        if shares.iter().count() > usize::from(OPERATOR_SHARES_MAX) {
            return Err(precondition("at most 16 operator shares in one call"));
        }
        Ok(shares)
    }

    /// Refuses shares that arrived before an operator sealed the node, so that a slow request
    /// cannot undo the order to seal. Call this method with the node's seal state locked.
    pub(crate) fn check_not_sealed_since(&self, node: &Node) -> Result<(), RequestError> {
        match Arc::ptr_eq(&self.start_keys, &node.start_keys()) {
            true => Ok(()),
            false => Err(precondition("an operator has sealed this node meanwhile")),
        }
    }

    /// The numbers of the shares that belong to this domain, for the audit log.
    pub(crate) fn genuine_numbers(&self, hosted: &HostedDomain) -> BTreeSet<u8> {
        let Some(record) = hosted.seal().operator_record().cloned() else { return BTreeSet::new() };
        genuine_numbers(self.iter(), hosted.domain_id(), &record)
    }

    /// The texts of the shares. Invalid UTF-8 counts as one empty share.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        std::str::from_utf8(self.text.expose()).unwrap_or_default().split(SHARE_SEPARATOR)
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
            Exception::Validation.name(),
            reason.to_string(),
        ),
    }
}

/// Accepts operator shares, which stay in memory for ten minutes. The shares themselves authorize
/// the call. Each call with a genuine or a refused share is audited.
pub(crate) async fn unseal_node(
    node: &Node,
    hosted: &Arc<HostedDomain>,
    caller: &Caller,
    shares: &SubmittedShares,
) -> Result<UnsealProgress, RequestError> {
    let progress = || {
        let state = hosted.state();
        (state, hosted.seal().operator_shares_held())
    };
    let (numbers, before) = (shares.genuine_numbers(hosted), progress());
    let entered = enter_shares(node, hosted, shares);
    hosted.shares_changed.notify_one();
    let (state, held) = progress();
    if entered.is_err() || !numbers.is_empty() {
        // A restart loses the audit entries of a sealed node, so the log has the numbers too.
        let certificate_serial = &caller.certificate_serial;
        match &entered {
            Ok(()) => {
                info!(
                    state = state.as_str(),
                    ?numbers,
                    certificate_serial,
                    "operator shares entered"
                );
            }
            Err(error) => {
                warn!(
                    reason = error.message,
                    ?numbers,
                    certificate_serial,
                    "operator shares refused"
                );
            }
        }
        let mut parameters = vec![("state", state.as_str().to_owned())];
        parameters.extend(shares_parameter(&numbers));
        let event = SystemEvent {
            parameters,
            refused: entered.as_ref().err().map(RequestError::audit_reason).unwrap_or_default(),
            ..SystemEvent::by(caller, AuditAction::Unseal.name(), vec![hosted.name.clone()])
        };
        // A holder who repeats a share must not displace the entries of the other holders.
        if entered.is_err() || (state, held) != before || has_spare_room(hosted) {
            record_or_defer_event(hosted, event).await;
        }
    }
    entered?;
    let seal = hosted.seal();
    Ok(UnsealProgress {
        state: state.as_str().to_owned(),
        progress: seal.operator_shares_held().into(),
        threshold: seal.operator_record().map_or(0, |it| it.split.threshold()).into(),
    })
}

fn enter_shares(
    node: &Node,
    hosted: &Arc<HostedDomain>,
    shares: &SubmittedShares,
) -> Result<(), RequestError> {
    if let Some(reason) = hosted.unseal_disabled() {
        return Err(precondition(reason));
    }
    // Such a node has no share to unwrap, and must not be taken for a damaged node.
    if hosted.is_recovery_pending() {
        return Err(precondition(format!("this node is {RECOVERY_PENDING}")));
    }
    for share in shares.iter() {
        let now_ms = hosted.replica.own_clock_ms();
        let mut seal = hosted.seal();
        shares.check_not_sealed_since(node)?;
        let effects = seal.unseal_with_share(share, now_ms).map_err(share_refused)?;
        drop(seal);
        apply_effects_for_request(hosted, effects)?;
    }
    Ok(())
}

/// Wipes every key of this node. The applied records of this node decide who may seal the node. A
/// sealed node writes nothing into the domain, so the audit entry comes first; without a quorum,
/// the entry follows when the node is open again.
pub(crate) async fn seal_node(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    caller: &Caller,
) -> Result<(), RequestError> {
    match hosted.state() {
        SealState::Sealed if hosted.seal().next_share_to_unwrap().is_some() => {
            return Err(precondition(
                "this node opens when its HSM or KMS answers, and cannot tell who is an operator; stop its process to keep it sealed",
            ));
        }
        SealState::Sealed => return Ok(()),
        // The roles are encrypted, so only an open node can authorize the caller. The decrypted
        // share is in memory only, and a stop of the process wipes the share.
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
    record_or_defer_event(
        hosted,
        SystemEvent::by(caller, AuditAction::SealNode.name(), vec![hosted.name.clone()]),
    )
    .await;
    node.wipe_by_operator(hosted);
    // The audit entry names the caller. The node's log has more readers, so the log names only the
    // certificate.
    warn!(certificate_serial = caller.certificate_serial, "sealed by an operator: all keys wiped");
    node.publish_start_code().await;
    Ok(())
}
