//! Rotation of the root key, and exclusion of a member from a pending dealing.
//!
//! A *dealing* gives each member a Shamir share of a new root key. The dealing stays *pending*, and
//! the old root key stays valid, until all members have acknowledged their shares. If a member
//! stays down, an operator can *exclude* the member, so the dealing completes without the member.

use conclave_api::error::{RequestError, precondition, unfinished};
use conclave_proto::v1::RotateRootResponse;
use conclave_seal::{RaftId, dealing};
use conclave_store::ReadError;

use crate::admin::dealing::DealingChange;
use crate::admin::procedure::AdminProcedure;
use crate::hosted::HostedDomain;
use crate::hosted::dealing_inputs::dealing_inputs;
use crate::status::member_names;

/// Deals a new root key to the current members.
pub(crate) async fn rotate_root(
    procedure: &AdminProcedure<'_>,
) -> Result<RotateRootResponse, RequestError> {
    let hosted = procedure.hosted;
    let _admin_lock = procedure.lock_and_refresh().await?;
    let began = procedure.begin(&[]).await?;
    let newest = dealing_inputs(hosted)?.0.epochs.newest().number;
    // After a newer dealing, an earlier attempt or another command has done the work. Do not deal
    // again, because a second dealing would undo an exclusion made in the meantime.
    let (members, members_guard) = procedure.roster_with_guard()?;
    let epoch = match newest > began.share_epoch {
        true => newest,
        false => {
            let change = DealingChange::deal_to(newest, members, members_guard);
            procedure.deal(DealingChange { is_last_step: true, ..change }).await?
        }
    };
    Ok(RotateRootResponse {
        share_epoch: epoch.0,
        missing: members_without_share(hosted).map_err(|error| unfinished(error.into()))?,
    })
}

/// The members without an acknowledgement in the pending dealing.
pub(crate) fn members_without_share(hosted: &HostedDomain) -> Result<Vec<String>, ReadError> {
    let roster = hosted.roster()?;
    let members = roster.voters();
    let pending = hosted.share_epochs()?.and_then(|epochs| epochs.pending);
    Ok(pending.map(|pending| member_names(members, pending.unacknowledged())).unwrap_or_default())
}

/// Excludes a member from the pending dealing. The node remains a voting member, without a share.
pub(crate) async fn exclude_node(
    procedure: &AdminProcedure<'_>,
    name: &str,
) -> Result<(), RequestError> {
    let hosted = procedure.hosted;
    let _admin_lock = procedure.lock_and_refresh().await?;
    let (inputs, guards) = dealing_inputs(hosted)?;
    // Bind the request id to this dealing, so a delayed attempt cannot apply to a later dealing.
    procedure.begin(&[name, &format!("share-epoch/{}", inputs.epochs.newest().number)]).await?;
    let roster = procedure.roster()?;
    let member = roster
        .voter_named(name)
        .ok_or_else(|| precondition(format!("{name} is not a member; see `conclave node list`")))?;
    let write = dealing::exclude_member(&inputs.epochs, RaftId(member.raft_id))
        .map_err(|error| precondition(error.to_string()))?;
    let epoch = [("epoch", inputs.epochs.newest().number.to_string())];
    procedure.commit_result(guards, vec![write], &epoch, &[name]).await?;
    hosted.shares_changed.notify_one();
    Ok(())
}
