//! Reads of the audit chain from this node's disk.

use std::sync::Arc;

use conclave_audit::Head;
use conclave_proto::audit::ChainEntry;
use tokio::sync::Semaphore;

use crate::error::{RequestError, unavailable};
use crate::hosted::HostedDomain;

/// Limits concurrent reads. Every caller may request old hashes, and each read may load a whole
/// segment file into memory.
static READ_PERMITS: Semaphore = Semaphore::const_new(2);

/// The hash of the chain after `size` entries.
pub(crate) async fn audit_hash_at(
    hosted: &Arc<HostedDomain>,
    size: u64,
) -> Result<Vec<u8>, RequestError> {
    if size == 0 {
        return Ok(Head::genesis(&hosted.domain_id().0).hash.to_vec());
    }
    let entries = read_chain_entries(hosted, size - 1, size).await?;
    entries
        .into_iter()
        .next()
        .map(|chain_entry| chain_entry.hash)
        .ok_or_else(|| unavailable("that entry is not here"))
}

/// Reads chain entries from disk on a blocking thread.
pub(crate) async fn read_chain_entries(
    hosted: &Arc<HostedDomain>,
    first: u64,
    end: u64,
) -> Result<Vec<ChainEntry>, RequestError> {
    let hosted = Arc::clone(hosted);
    let permit = READ_PERMITS.acquire().await;
    let entries = move || {
        // Hold the permit until the read ends, even if the caller has given up.
        let _held = permit;
        hosted.replica.chain_entries(first, end)
    };
    tokio::task::spawn_blocking(entries)
        .await
        .map_err(|_| unavailable("reading the audit log ended unexpectedly"))?
        .map_err(|error| {
            if matches!(error, conclave_replica::AuditLogError::Unchecked) {
                return unavailable(error.to_string());
            }
            tracing::error!(%error, "the audit log cannot be read");
            unavailable("the audit log cannot be read here; the node's log has the reason")
        })
}
