//! `conclave operator change-seal`. The *seal* encrypts a node's share of the root key on disk:
//! either the operators' key or a key in an HSM.
//!
//! A node with an HSM unseals without people, so the configuration alone must not change the seal
//! of a member. An operator changes the configuration, restarts the node, and then sends the signed
//! approvals of k operators to the node.

use std::sync::atomic::Ordering;

use conclave_proto::seal::ChangeSeal;
use conclave_proto::v1::ChangeSealRequest;
use conclave_seal::approval::Action;

use crate::admin::procedure::{AdminProcedure, check_approvals};
use crate::error::{RequestError, precondition, unavailable};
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
    let _admin_lock = procedure.lock_and_refresh().await?;
    let configured = node.config.seal.kind.as_str();
    if seal != configured {
        return Err(precondition(format!(
            "{name} was started with the seal {configured}; set `type` under [seal], and restart the node"
        )));
    }
    let action = Action::ChangeSeal(ChangeSeal { name: name.clone(), seal: seal.clone() });
    // Each change needs a restart, so an approval from before the start could undo a later change.
    let uptime_ms = u64::try_from(node.started.elapsed().as_millis()).unwrap_or(u64::MAX);
    let started_ms = procedure.hosted.replica.own_clock_ms().saturating_sub(uptime_ms);
    let approved_by = match check_approvals(procedure.hosted, &action, approvals, started_ms) {
        Ok(operators) => operators,
        Err(error) => return Err(procedure.audit_refusal(name, error).await),
    };
    let parameters =
        [("step", "approve".to_owned()), ("seal", seal.clone()), ("approvedBy", approved_by)];
    procedure.commit_step(Guards::new(), Vec::new(), &parameters, &[name]).await?;
    node.is_seal_approved.store(true, Ordering::Relaxed);
    Ok(())
}
