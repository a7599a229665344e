//! The loop that indexes new entries, and rebuilds the missing parts of the index.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_audit::index::{IndexError, Indexer};
use conclave_crypto::with_wiped_stack;
use tracing::{debug, warn};

use crate::audit::index::host::{IndexHost, kept_entries};
use crate::hosted::HostedDomain;
use crate::tasks::{Job, JobFailure};

/// The pause between two rounds. A search reads the entries of about this time without the index.
const PAUSE: Duration = Duration::from_millis(100);
/// A round starts no step after this time, so a rebuild takes about half of one processor.
const ROUND_MAX: Duration = Duration::from_millis(100);

pub(crate) struct IndexUpkeep {
    hosted: Arc<HostedDomain>,
    indexer: Indexer,
    logged_rebuilds: u64,
}

impl IndexUpkeep {
    pub(crate) fn new(hosted: Arc<HostedDomain>) -> Self {
        Self { hosted, indexer: Indexer::default(), logged_rebuilds: 0 }
    }
}

impl Job for IndexUpkeep {
    const NAME: &'static str = "audit index";
    const RETRY_AFTER: Duration = Duration::from_secs(5);

    async fn run_round(&mut self) -> Result<Duration, JobFailure> {
        let hosted = Arc::clone(&self.hosted);
        hosted.wait_until_open().await;
        let rebuilds = hosted.audit_index.rebuilds();
        if std::mem::replace(&mut self.logged_rebuilds, rebuilds) != rebuilds {
            warn!(
                "a file of the audit index was damaged, missing or outdated, and is rebuilt; searches stay complete. Unless this node lost power, check its disk"
            );
        }
        // The index grows from the oldest entry on, and a partial node answers no search.
        let has_work = |kept| self.indexer.has_work(&hosted.audit_index, &kept);
        if !hosted.replica.history().missing.is_empty()
            || !kept_entries(&hosted).is_ok_and(has_work)
        {
            return Ok(PAUSE);
        }
        let mut indexer = std::mem::take(&mut self.indexer);
        let round = tokio::task::spawn_blocking(move || {
            let result = with_wiped_stack(|| run_steps(&mut indexer, &hosted));
            (indexer, result)
        });
        let result;
        (self.indexer, result) = match round.await.map_err(|error| error.try_into_panic()) {
            Ok(ended) => ended,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(Err(_)) => return Ok(Duration::MAX),
        };
        match result {
            Ok(()) => {}
            Err(error @ IndexError::Disk(_)) => {
                let reason = format!(
                    "{error}; check the directory audit-index in this node's data directory"
                );
                return Err(JobFailure { detail: error.to_string(), reason });
            }
            Err(error) => debug!(%error, "the audit index waits"),
        }
        Ok(PAUSE)
    }
}

fn run_steps(indexer: &mut Indexer, hosted: &HostedDomain) -> Result<(), IndexError> {
    let (host, began) = (IndexHost::new(hosted), Instant::now());
    while indexer.step(&hosted.audit_index, &host)? && began.elapsed() < ROUND_MAX {}
    Ok(())
}
