//! Holds back the response to a committed change until the change has crossed a link, or until the
//! key journal has saved the new material.

use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, revision_text};
use conclave_kms::links::FollowUp;
use conclave_kms::{Request, Response};
use conclave_store::Revision;

use crate::execute::commit::wait_applied;
use crate::execute::decide::look_up;
use crate::hosted::HostedDomain;
use crate::node::Node;

/// Counts from the client's first attempt, so a retry does not wait again.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Even a late retry waits for the node to apply the change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval grows to a tenth of the time so far, so many waiting requests cost little.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);

/// Completes `response`. The response is valid already, so a node that cannot wait any longer
/// leaves the response as it is.
///
/// # Errors
/// If the other domain has refused the change after all.
pub(super) async fn follow_up(
    node: &Node,
    hosted: &HostedDomain,
    request: &Request,
    age: Duration,
    revision: Revision,
    mut response: Response,
) -> Result<Response, RequestError> {
    let (began, wait) = (Instant::now(), WAIT_MAX.saturating_sub(age));
    if wait_applied(hosted, revision.log_index.0, began + wait.max(APPLY_TIMEOUT)).await.is_err() {
        return Ok(response);
    }
    loop {
        let progress = look_up(hosted, |ctx| match response.follow_journal(ctx)? {
            FollowUp::Done => request.follow_up(ctx, &mut response),
            progress => Ok(progress),
        });
        match progress {
            Ok(FollowUp::Refused(refusal)) => {
                let revision = Some(revision_text(&hosted.domain_name(), revision));
                return Err(RequestError { revision, ..refusal.into() });
            }
            // A drain waits for this request.
            Ok(FollowUp::Waiting)
                if began.elapsed() < wait && node.gate.closed_reason().is_none() =>
            {
                tokio::time::sleep(POLL_INTERVAL_MIN.max(began.elapsed() / 10)).await;
            }
            _ => return Ok(response),
        }
    }
}
