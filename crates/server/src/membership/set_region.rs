//! `conclave node set-region`: changes the region in the member record of the called node.
//!
//! A region can lift a Deny, so the change needs the same rights as adding the node again: the
//! permission to add nodes, and the approvals of k operators. The node changes its own record, and
//! so knows at its next start that a certificate of the new region is intended.

use std::time::Instant;

use conclave_api::error::{RequestError, invalid, precondition, unavailable, unfinished};
use conclave_audit::parameters::{APPROVED_BY, Step};
use conclave_pki::RegionName;
use conclave_proto::seal::NodeLocation;
use conclave_proto::v1::{SetNodeLocationRequest, SetNodeLocationResponse};
use conclave_seal::Roster;
use conclave_seal::approval::Action;
use conclave_seal::membership::Placement;
use conclave_store::View;

use crate::admin::procedure::{AdminProcedure, STEP_TIMEOUT};
use crate::execute::commit::wait_applied;
use crate::hosted::records::Guards;
use crate::hosted::region::describe;
use crate::membership::own_record::compare_own_record;

/// Commits the new region with an audit entry.
pub(crate) async fn set_region(
    procedure: &AdminProcedure<'_>,
    SetNodeLocationRequest { location, approvals, force }: SetNodeLocationRequest,
) -> Result<SetNodeLocationResponse, RequestError> {
    let AdminProcedure { node, hosted, .. } = *procedure;
    let location = location.unwrap_or_default();
    let region = parse_region(&location)?;
    if location.name != node.name {
        // The client goes on to its next endpoint.
        let name = &node.name;
        return Err(unavailable(format!("this is {name}; give the endpoint of the named node")));
    }
    procedure.set_resources(&[&node.name]);
    let _admin_lock = procedure.lock_and_refresh().await?;
    // A move ends with a restart, so an approval from before the start could undo a later move.
    let action = Action::SetNodeLocation(location);
    let approved_by = procedure.check_approvals_since_start(&action, &approvals)?;

    let placement_guard = hosted.replica.view().guard(&Placement::RECORD);
    if hosted.placement().is_some_and(|placement| !placement.allows(&region)) {
        return Err(precondition(format!(
            "the domain allows no node with {}; first allow the region with `conclave domain set --regions`",
            describe(&region)
        )));
    }
    let (mut members, guard) = procedure.roster_with_guard()?;
    let before = members.clone();
    let member = members.voter_mut(hosted.raft_id().0);
    let member = member.ok_or_else(|| precondition("this node is no member yet"))?;
    let previous = std::mem::replace(&mut member.region, region.clone());
    if !force {
        procedure.check_goal(&before, members.voters().iter().cloned())?;
    }
    let parameters = [
        Step::Commit.to_parameter(),
        ("region", region),
        ("previousRegion", previous),
        (APPROVED_BY, approved_by),
    ];
    let writes = vec![members.to_write()];
    let guards = Guards::from([(Roster::RECORD, guard), (Placement::RECORD, placement_guard)]);
    let revision = procedure.commit_as_audited(guards, writes, &parameters).await?;

    let deadline = Instant::now() + STEP_TIMEOUT;
    wait_applied(hosted, revision.log_index.0, deadline).await.map_err(unfinished)?;
    compare_own_record(node, hosted);
    hosted.save_regions().map_err(|error| {
        tracing::error!(%error, "cannot save this node's region: check the disk");
        unfinished(unavailable(
            "the region is changed, but the node cannot write to its disk; check the disk, and repeat the command before a restart",
        ))
    })?;
    // A restarted node applies its log only up to the commit index on its own disk.
    if hosted.replica.persist_commit_index(deadline).await.is_err() {
        tracing::warn!("after a crash, this node may show its old region until it is open");
    }
    Ok(SetNodeLocationResponse { certificate_region: node.region.clone() })
}

/// The new region. Empty: none.
fn parse_region(location: &NodeLocation) -> Result<String, RequestError> {
    let region = location.region.clone().ok_or_else(|| invalid("the region is missing"))?;
    if !region.is_empty() {
        region.parse::<RegionName>().map_err(|error| invalid(error.to_string()))?;
    }
    Ok(region)
}
