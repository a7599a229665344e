//! Takes operator shares at this node, and seals the node on request.

use std::sync::Arc;

use conclave_kms::{Admin, AdminAction, Caller, Request};
use conclave_seal::SealState;
use conclave_seal::node::UnsealError;
use conclave_seal::operator_share::OPERATOR_SHARES_MAX;
use conclave_seal::start_code::decrypt_operator_share;
use tonic::{Code, Status};
use tracing::{info, warn};

use crate::ceremony::effects::carry_out_or_refuse;
use crate::hosted::Hosted;
use crate::meta::precondition;
use crate::node::Node;
use crate::refusals::named;
use crate::requests;
use crate::system_events::{SystemEvent, record_or_later};

/// How far the unsealing is.
pub(crate) struct Progress {
    pub(crate) state: SealState,
    pub(crate) held: u8,
    pub(crate) threshold: u8,
}

/// Decrypts an operator share for the time of `use_it`, and then wipes the share.
///
/// # Errors
/// [`UnsealError::NotEncryptedToThisNode`], and the errors of `use_it`.
pub(crate) fn with_operator_share<T>(
    node: &Node,
    encrypted: &[u8],
    use_it: impl FnOnce(&str) -> Result<T, UnsealError>,
) -> Result<T, UnsealError> {
    let share = decrypt_operator_share(encrypted, &node.start_keys().key)
        .map_err(|_| UnsealError::NotEncryptedToThisNode)?;
    use_it(std::str::from_utf8(share.expose()).map_err(|_| UnsealError::NotEncryptedToThisNode)?)
}

/// Takes operator shares. They stay in memory for ten minutes; the shares are the authority.
pub(crate) async fn unseal(
    node: &Node,
    hosted: &Arc<Hosted>,
    caller: &Caller,
    encrypted_shares: &[Vec<u8>],
) -> Result<Progress, Status> {
    if encrypted_shares.len() > usize::from(OPERATOR_SHARES_MAX) {
        return Err(precondition("at most 16 operator shares in one call"));
    }
    if let Some(reason) = hosted.barred() {
        return Err(precondition(reason));
    }
    let threshold = hosted.seal().operator_record().map_or(0, |it| it.split.threshold());
    let before = hosted.state();
    let mut refused = None;
    for encrypted in encrypted_shares {
        let now_ms = hosted.replica.own_clock_ms();
        let effects = with_operator_share(node, encrypted, |share| {
            hosted.seal().operator_share(share, now_ms)
        });
        match effects {
            Ok(effects) => carry_out_or_refuse(hosted, effects)?,
            Err(reason) => {
                refused = Some(reason);
                break;
            }
        }
    }
    hosted.news.notify_one();
    let after = hosted.state();
    let happened = SystemEvent {
        parameters: vec![("state", after.as_str().to_owned())],
        refused: refused.as_ref().map(ToString::to_string).unwrap_or_default(),
        ..SystemEvent::by(caller, "Unseal", vec![hosted.name.clone()])
    };
    if refused.is_some() || before != after {
        record_or_later(hosted, happened).await;
    }
    match refused {
        None => {
            if before != after {
                info!(state = after.as_str(), "operator shares entered");
            }
            Ok(Progress { state: after, held: hosted.seal().operator_shares_held(), threshold })
        }
        Some(reason) => {
            warn!(%reason, "operator shares refused");
            Err(match reason {
                UnsealError::NotCaughtUp | UnsealError::NoShare => precondition(reason.to_string()),
                _ => named(Code::InvalidArgument, "ValidationException", reason.to_string()),
            })
        }
    }
}

/// Wipes every key of this node. The applied records of this node decide who may seal the node. A sealed node writes
/// nothing into the domain, so the audit entry comes first; without a quorum, the entry follows when the node is open
/// again.
pub(crate) async fn seal(node: &Node, hosted: &Arc<Hosted>, caller: &Caller) -> Result<(), Status> {
    match hosted.state() {
        SealState::Sealed if hosted.seal().to_unwrap().is_some() => {
            return Err(precondition(
                "this node opens when its HSM answers, and cannot tell who is an operator; stop its process to keep it sealed",
            ));
        }
        SealState::Sealed => return Ok(()),
        // A sealed node cannot read the roles. Operator shares are in memory only: a stop of the process wipes them.
        SealState::ShareReady => {
            return Err(precondition(
                "this node is share-ready, so it cannot tell who is an operator; stop its process to seal it",
            ));
        }
        SealState::Open => {}
    }
    let request = Request::from(Admin {
        action: AdminAction::SealNode,
        resources: vec![hosted.name.clone()],
        parameters: Vec::new(),
        guards: std::collections::BTreeMap::new(),
        writes: Vec::new(),
    });
    if !requests::authorized_here(hosted, caller, &request)? {
        // A denial is audited like every operation. The roles may change before the audit entry is committed.
        let age = std::time::Duration::ZERO;
        let performed =
            requests::perform(hosted, &node.request_counters, caller, age, &request).await?;
        performed.into_response(&hosted.domain_name())?;
    }
    record_or_later(hosted, SystemEvent::by(caller, "SealNode", vec![hosted.name.clone()])).await;
    node.seal_by_order(hosted);
    // The audit entry names the caller. The node's log has more readers, so the log names only the certificate.
    warn!(certificate_serial = caller.certificate_serial, "sealed by order: all keys wiped");
    Ok(())
}
