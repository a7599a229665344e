//! What happens to keys at a time: rotation, the expiry of imported material, destruction.
//!
//! One loop on every node; the one that leads and is open does the work, since it alone hears every
//! voter's clock. Each key that has such a date has one record of it, and these sort by time, so a look
//! costs nothing while nothing is due. What is due is carried out like a request that nobody
//! sent: its guards make it happen once, whoever else leads meanwhile.

use std::sync::{Arc, Weak};
use std::time::Duration;

use conclave_kms::Caller;
use conclave_store::{Kind, RecordId, View};
use conclave_transport::shutdown_requested;
use tokio::sync::watch;
use tracing::{debug, info, warn};

use crate::error::RequestError;
use crate::execute::request::{commit_request, scheduled_request};
use crate::hosted::HostedDomain;
use crate::node::Node;

/// Between looks; dates are days away when they are set.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the loop; it ends with the node, with the domain, or when told to stop.
pub(crate) fn start_scheduler(
    node: &Arc<Node>,
    hosted: &Arc<HostedDomain>,
    stop: watch::Receiver<bool>,
) {
    tokio::spawn(run(Arc::downgrade(node), Arc::downgrade(hosted), stop));
}

async fn run(node: Weak<Node>, hosted: Weak<HostedDomain>, mut stop: watch::Receiver<bool>) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = shutdown_requested(&mut stop) => return,
        }
        let (Some(node), Some(hosted)) = (node.upgrade(), hosted.upgrade()) else { return };
        tokio::select! {
            () = run_due_actions(&node, &hosted) => {}
            () = shutdown_requested(&mut stop) => return,
        }
    }
}

/// Handles one key after the other, until no key is due or this node is not an open leader any more.
async fn run_due_actions(node: &Node, hosted: &HostedDomain) {
    let mut after = None;
    while hosted.is_open()
        && let Some(passed_ms) = hosted.replica.passed_ms()
        && let Some(due) = first_due(hosted, after, passed_ms)
    {
        // What does not work now is left for the next look, and nothing behind it waits for it.
        after = Some(due);
        match run_action(node, hosted, due, passed_ms).await {
            Ok(Some(action)) => info!(action, "done, since it was due"),
            Ok(None) => debug!(%due, "others were first"),
            Err(error) => {
                warn!(%due, reason = error.message, "what is due is not done yet");
            }
        }
    }
}

fn first_due(hosted: &HostedDomain, after: Option<RecordId>, passed_ms: u64) -> Option<RecordId> {
    let first = hosted.replica.view().list(Kind::Due, after.as_ref(), 1).into_iter().next()?;
    first.due_at().filter(|at| at.0 <= passed_ms).map(|_| first)
}

/// The name of what was done, if it was.
async fn run_action(
    node: &Node,
    hosted: &HostedDomain,
    due: RecordId,
    passed_ms: u64,
) -> Result<Option<&'static str>, RequestError> {
    let caller = Caller::node(&hosted.name);
    let Some(request) = scheduled_request(hosted, &caller, due, passed_ms)? else {
        return Ok(None);
    };
    let counters = &node.request_counters;
    let done = commit_request(hosted, counters, &caller, Duration::ZERO, &request).await?;
    Ok(done.reply.is_ok().then(|| request.action().name()))
}
