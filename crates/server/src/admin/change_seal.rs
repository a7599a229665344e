//! `conclave operator change-seal`. The *seal* encrypts a node's share of the root key on disk:
//! the operators' key, or a key in an HSM, in another KMS or in a file.
//!
//! A node with such a key unseals without people, so the configuration alone must not change
//! the seal of a member. An operator changes the configuration, restarts the node, and then sends
//! the signed approvals of k operators to the node.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_api::error::{RequestError, precondition, unavailable};
use conclave_audit::parameters::{APPROVED_BY, EFFECT, Step};
use conclave_proto::seal::ChangeSeal;
use conclave_proto::v1::ChangeSealRequest;
use conclave_seal::SealId;
use conclave_seal::approval::Action;

use crate::admin::procedure::{AdminProcedure, STEP_TIMEOUT};
use crate::execute::system_events::{SystemEvent, defer_event};
use crate::hosted::records::Guards;

/// Lets this process use the configured seal. A background loop then encrypts the share again.
pub(crate) async fn approve_seal(
    procedure: &AdminProcedure<'_>,
    ChangeSealRequest { name, seal, approvals }: &ChangeSealRequest,
) -> Result<(), RequestError> {
    let node = procedure.node;
    if *name != node.name {
        // The client goes on to its next endpoint.
        return Err(unavailable(format!(
            "this is {}; give the endpoint of the named node",
            node.name
        )));
    }
    procedure.set_resources(&[name]);
    let _admin_lock = procedure.lock_and_refresh().await?;
    let configured = &node.config.seal.id;
    if *seal != configured.to_string() {
        return Err(precondition(format!(
            "{name} was started with the seal {configured}; approve this seal, or correct [seal] and restart the node"
        )));
    }
    let action = Action::ChangeSeal(ChangeSeal { name: name.clone(), seal: seal.clone() });
    // Each change needs a restart, so an approval from before the start could undo a later change.
    let approved_by = procedure.check_approvals_since_start(&action, approvals)?;
    check_usable(procedure).await?;
    let parameters =
        [Step::Approve.to_parameter(), ("seal", seal.clone()), (APPROVED_BY, approved_by)];
    procedure.commit_result(Guards::new(), Vec::new(), &parameters, &[name]).await?;
    node.is_seal_approved.store(true, Ordering::Relaxed);
    audit_unless_changed(procedure);
    Ok(())
}

/// Refuses a key that could not open the node, so the operators learn the reason at once.
async fn check_usable(
    AdminProcedure { node, hosted, .. }: &AdminProcedure<'_>,
) -> Result<(), RequestError> {
    let seal = &node.config.seal.id;
    hosted.check_seal_allowed(seal)?;
    let refused = |reason: String| precondition(format!("{} keeps its seal: {reason}", node.name));
    if *seal == SealId::File {
        hosted.auto_seals.file_key().await.map_err(|error| refused(error.to_string()))?;
    }
    let Some(kms) = hosted.kms_of(seal) else { return Ok(()) };
    hosted.auto_seals.check_domain_id().await.map_err(|error| refused(error.to_string()))?;
    kms.test().await.map_err(|error| refused(error.to_string()))
}

/// Audits a failure if the share keeps its seal for too long. The background loop audits a success.
fn audit_unless_changed(procedure: &AdminProcedure<'_>) {
    let (hosted, wanted) =
        (Arc::downgrade(procedure.hosted), procedure.node.config.seal.id.clone());
    let parameters = vec![Step::End.to_parameter(), (EFFECT, "partial".to_owned())];
    let refused = format!(
        "the share is not under the seal {wanted} yet; the node keeps trying, and its log has the reason"
    );
    let event = SystemEvent { refused, ..procedure.event(parameters) };
    tokio::spawn(async move {
        tokio::time::sleep(STEP_TIMEOUT).await;
        let Some(hosted) = hosted.upgrade() else { return };
        let in_use = hosted.seal().seal_in_use();
        if in_use.is_some_and(|in_use| in_use != wanted) {
            defer_event(&hosted, event);
        }
    });
}
