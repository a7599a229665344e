//! Reads of the audit chain from this node's disk, and the decryption of entries.

use std::sync::Arc;

use conclave_api::error::{RequestError, precondition, unavailable};
use conclave_audit::{ChainFields, Hash};
use conclave_proto::audit::ChainEntry;
use conclave_proto::v1::ExportedEntry;
use conclave_replica::{AuditLogError, Replica};
use conclave_seal::keyring::DecryptedEntry;
use tokio::sync::Semaphore;

use crate::hosted::HostedDomain;

/// Limits concurrent reads. Every caller may request old hashes, and each read may load a whole
/// segment file into memory.
static READ_PERMITS: Semaphore = Semaphore::const_new(2);

/// The hash of the chain after `size` entries.
pub(crate) async fn audit_hash_at(
    hosted: &Arc<HostedDomain>,
    size: u64,
) -> Result<Vec<u8>, RequestError> {
    let (start, head) = (hosted.audit_start()?.head, hosted.replica.view().state().head().clone());
    if let Some(known) = [&start, &head].into_iter().find(|known| known.size == size) {
        return Ok(known.hash.to_vec());
    }
    if size < start.size {
        return Err(archived(start.size));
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
    read_disk(hosted, move |replica| replica.chain_entries(first, end)).await
}

/// The inclusion proof of the entry `index` in the tree of `size` entries.
pub(crate) async fn read_inclusion_proof(
    hosted: &Arc<HostedDomain>,
    index: u64,
    size: u64,
) -> Result<Vec<Hash>, RequestError> {
    read_disk(hosted, move |replica| replica.inclusion_proof(index, size)).await
}

async fn read_disk<T: Send + 'static>(
    hosted: &Arc<HostedDomain>,
    read: impl FnOnce(&Replica) -> Result<T, AuditLogError> + Send + 'static,
) -> Result<T, RequestError> {
    let hosted = Arc::clone(hosted);
    let permit = READ_PERMITS.acquire().await;
    let blocking = move || {
        // Hold the permit until the read ends, even if the caller has given up.
        let _held = permit;
        read(&hosted.replica)
    };
    tokio::task::spawn_blocking(blocking)
        .await
        .map_err(|_| unavailable("reading the audit log ended unexpectedly"))?
        .map_err(|error| match error {
            AuditLogError::Unchecked | AuditLogError::NotFetched { .. } => {
                unavailable(error.to_string())
            }
            AuditLogError::Archived { start, .. } => archived(start),
            error => audit_read_failed(error),
        })
}

/// Decrypts a chain entry, and adds all inputs to its hash.
pub(crate) fn export_entry(
    hosted: &HostedDomain,
    chain_entry: &ChainEntry,
) -> Result<ExportedEntry, RequestError> {
    let fields = ChainFields::from_proto(chain_entry).map_err(audit_read_failed)?;
    let decrypted = decrypt_entry(hosted, chain_entry)?;
    Ok(ExportedEntry {
        index: chain_entry.index,
        time_ms: fields.time_ms,
        session: fields.session,
        sequence: fields.sequence,
        log_index: fields.log_index,
        position: fields.position,
        key: fields.key,
        salt: decrypted.salt.to_vec(),
        entry: conclave_audit::encode_entry(&decrypted.entry),
        ciphertext_sha256: fields.ciphertext_sha256.to_vec(),
        hash: chain_entry.hash.clone(),
    })
}

pub(crate) fn decrypt_entry(
    hosted: &HostedDomain,
    chain_entry: &ChainEntry,
) -> Result<DecryptedEntry, RequestError> {
    let encrypted = chain_entry.entry.as_ref();
    let encrypted =
        encrypted.ok_or_else(|| audit_read_failed("a chain entry has no audit entry"))?;
    hosted.with_keyring(|keyring| {
        let keyring = keyring.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
        keyring.decrypt_entry(encrypted).map_err(audit_read_failed)
    })
}

pub(crate) fn audit_read_failed(error: impl std::fmt::Display) -> RequestError {
    tracing::error!(%error, "the audit log cannot be read");
    unavailable("the audit log cannot be read here; the node's log has the reason")
}

fn archived(start: u64) -> RequestError {
    precondition(format!(
        "the audit entries before {start} are archived or were given up in a recovery; read the archive with --audit-archive, or the export that was given to `conclave audit archive`"
    ))
}
