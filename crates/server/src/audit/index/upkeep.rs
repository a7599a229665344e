//! The loop that indexes new entries, and rebuilds the missing parts of the index.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_audit::index::{IndexError, Indexer};
use conclave_crypto::with_wiped_stack;
use tokio::time::sleep;
use tracing::{debug, warn};

use crate::audit::index::host::{IndexHost, kept_entries};
use crate::findings::{FindingKind, Findings};
use crate::hosted::HostedDomain;

/// The pause between two rounds. A search reads the entries of about this time without the index.
const PAUSE: Duration = Duration::from_millis(100);
/// A round starts no step after this time, so a rebuild takes about half of one processor.
const ROUND_MAX: Duration = Duration::from_millis(100);
const PAUSE_AFTER_DISK_ERROR: Duration = Duration::from_secs(5);
const JOB: &str = "audit index";

pub(crate) async fn keep_audit_index((findings, hosted): (Findings, Arc<HostedDomain>)) {
    let (mut indexer, mut logged_rebuilds, mut is_failing) = (Indexer::default(), 0, false);
    loop {
        sleep(PAUSE).await;
        hosted.wait_until_open().await;
        let rebuilds = hosted.audit_index.rebuilds();
        if std::mem::replace(&mut logged_rebuilds, rebuilds) != rebuilds {
            warn!(
                "a file of the audit index was damaged, missing or outdated, and is rebuilt; searches stay complete. Unless this node lost power, check its disk"
            );
        }
        // The index grows from the oldest entry on, and a partial node answers no search.
        if !hosted.replica.history().missing.is_empty() {
            continue;
        }
        if !kept_entries(&hosted).is_ok_and(|kept| indexer.has_work(&hosted.audit_index, &kept)) {
            continue;
        }
        let domain = Arc::clone(&hosted);
        let round = tokio::task::spawn_blocking(move || {
            let result = with_wiped_stack(|| run_round(&mut indexer, &domain));
            (indexer, result)
        });
        let result;
        (indexer, result) = match round.await.map_err(|error| error.try_into_panic()) {
            Ok(ended) => ended,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(Err(_)) => return,
        };
        match result {
            Ok(()) => {
                is_failing = false;
                findings.clear(FindingKind::JobFailing, JOB);
            }
            Err(error @ IndexError::Disk(_)) => {
                if !std::mem::replace(&mut is_failing, true) {
                    warn!(%error, "check the directory audit-index in this node's data directory");
                }
                findings.raise(FindingKind::JobFailing, JOB, error.to_string());
                sleep(PAUSE_AFTER_DISK_ERROR).await;
            }
            Err(error) => debug!(%error, "the audit index waits"),
        }
    }
}

fn run_round(indexer: &mut Indexer, hosted: &HostedDomain) -> Result<(), IndexError> {
    let (host, began) = (IndexHost::new(hosted), Instant::now());
    while indexer.step(&hosted.audit_index, &host)? && began.elapsed() < ROUND_MAX {}
    Ok(())
}
