//! A read barrier that callers without a valid credential may cause.
//!
//! A node that is about to refuse a credential must first have the newest records, because the
//! domain may just have issued the credential.

use std::time::{Duration, Instant};

use conclave_api::error::RequestError;

use crate::execute::commit::{COMMIT_TIMEOUT, read_barrier};
use crate::node::Node;

/// The shortest time between two barriers. A barrier costs a Raft round.
const BARRIER_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until the records have every change from before this call. All waiting calls share a read
/// barrier.
pub(crate) async fn refresh_records(node: &Node) -> Result<(), RequestError> {
    let hosted = node.require_hosted()?;
    let arrived = Instant::now();
    let mut last = node.last_refresh.lock().await;
    match *last {
        Some((began, true)) if began >= arrived => return Ok(()),
        _ => drop(node.require_quorum()?),
    }
    if let Some((began, _)) = *last {
        tokio::time::sleep_until((began + BARRIER_INTERVAL).into()).await;
    }
    // Note the start first, because a client can cancel its request during the barrier.
    let began = Instant::now();
    *last = Some((began, false));
    read_barrier(&hosted, began + COMMIT_TIMEOUT).await?;
    *last = Some((began, true));
    Ok(())
}
