//! `node drain` and `node undrain`: an operator's order, authorised and audited by the node that is
//! asked, carried out by the node it is about.

use std::sync::Arc;
use std::time::Duration;

use conclave_kms::{AdminAction, Caller};
use conclave_proto::peer::DrainRequest;
use conclave_proto::record::Member;
use tonic::{Code, Status};

use crate::ceremony::dealing::Order;
use crate::dialer::Wanted;
use crate::drain::{self, FINISH_MAX};
use crate::hosted::Hosted;
use crate::meta::{precondition, unavailable};
use crate::node::Node;
use crate::peer;

/// Leadership moves, then open requests end.
const DRAIN_TIMEOUT: Duration = FINISH_MAX.saturating_add(Duration::from_secs(10));

/// Drains the node of that name, or puts it back into service.
pub(crate) async fn order(
    node: &Arc<Node>,
    hosted: &Arc<Hosted>,
    caller: &Caller,
    name: &str,
    drained: bool,
) -> Result<(), Status> {
    let action = if drained { AdminAction::DrainNode } else { AdminAction::UndrainNode };
    let order = Order::by(node, hosted, caller, action);
    let request = DrainRequest { drained, log_index: order.begin(&[name]).await? };
    order.refresh().await?;
    let members = order.members()?.members;
    let Some(member) = members.into_iter().find(|member| member.name == name) else {
        return Err(precondition(format!("{name} is not a member; see `conclave node list`")));
    };
    if drained && !somebody_else_serves(node, hosted, &member).await {
        return Err(precondition(format!(
            "nobody could serve in place of {name}: unseal or undrain another voter first, or stop {name} if that is meant"
        )));
    }
    if member.raft_id == hosted.raft_id().0 {
        return carry_out(node, hosted, request).await;
    }
    let mut client = order.client(&member, Wanted::Open)?;
    let told = peer::timed(DRAIN_TIMEOUT, client.drain(request)).await;
    told.map(drop).map_err(|status| {
        let message = format!("{name}: {}", status.message());
        if status.code() == Code::FailedPrecondition {
            precondition(message)
        } else {
            unavailable(message)
        }
    })
}

/// Drains this node, or ends that.
pub(crate) async fn carry_out(
    node: &Arc<Node>,
    hosted: &Arc<Hosted>,
    DrainRequest { drained, log_index }: DrainRequest,
) -> Result<(), Status> {
    // The network may deliver an order after a newer order.
    if !node.admission.accept_order(log_index) {
        return Err(precondition(
            "a newer drain or undrain has replaced this request; see `conclave status`",
        ));
    }
    if drained {
        return drain::drain(node, hosted).await;
    }
    node.admission.reopen();
    tracing::info!("serving again by order");
    Ok(())
}

async fn somebody_else_serves(node: &Arc<Node>, hosted: &Arc<Hosted>, drained: &Member) -> bool {
    let serves_here = hosted.is_open() && node.admission.refuses().is_none();
    if drained.raft_id != hosted.raft_id().0 && serves_here {
        return true;
    }
    let others = drain::heirs(node, hosted).await;
    others.into_iter().any(|raft_id| raft_id != drained.raft_id)
}
