//! The loop that renews the lease of an unfenced node, and polls the members while the node is
//! fenced.

use std::sync::Arc;
use std::time::Duration;

use conclave_replica::{FENCE_TIMEOUT, FenceStatus};
use tracing::warn;

use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::domain_host::DomainHost;
use crate::standby::resume::accept_passed_on;
use crate::tasks::Tasks;

/// The pause between two rounds. A restarted node waits this long at most for its first poll.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

/// Fences the node if necessary, and starts the loop. Must run before the node can get a root key.
pub(crate) fn start_fence(node: &Arc<Node>, hosted: &Arc<HostedDomain>, tasks: &Tasks) {
    if hosted.needs_fence() {
        hosted.replica.fence_at_start();
    }
    // Without this loop, a node would not begin its lease after a change of the goal.
    tasks.require("fence", run_fence(DomainHost::new(node, hosted)));
}

async fn run_fence(DomainHost { node, hosted }: DomainHost) {
    let mut reported = None;
    loop {
        hosted.replica.renew_fence_lease(hosted.needs_fence());
        let problem = try_to_lift(&hosted).await;
        if problem != reported {
            if let Some(reason) = &problem {
                warn!(
                    reason,
                    "this node is fenced: if a standby was promoted, stop this node for good. Otherwise start and open all voters, or run `conclave standby resume`"
                );
            }
            node.findings.set(FindingKind::Fenced, "", problem.as_ref());
            reported = problem;
        }
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

/// Returns why the fence stays. A sealed node cannot poll, and has a more urgent problem.
async fn try_to_lift(hosted: &Arc<HostedDomain>) -> Option<String> {
    hosted.replica.fence().filter(|_| hosted.holds_root())?;
    let outcome = hosted.replica.poll_to_lift_fence().await?;
    for statement in &outcome.statements {
        accept_passed_on(hosted, statement);
    }
    Some(describe_fence(hosted.replica.fence()?, &outcome.silent_voters))
}

fn describe_fence(fence: FenceStatus, silent_voters: &[String]) -> String {
    let cause = match fence.is_since_start {
        true => "the node has started".to_owned(),
        false => format!("the node had no quorum for {} s", FENCE_TIMEOUT.as_secs()),
    };
    let missing = match silent_voters {
        [] => "the voters answer too slowly".to_owned(),
        names => format!("these voters are down, sealed or promoted: {}", names.join(", ")),
    };
    format!("{cause}, no member has a quorum, and {missing}")
}
