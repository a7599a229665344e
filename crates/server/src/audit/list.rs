//! Listings: the decrypted entries that match a filter.

use conclave_proto::v1::ListAuditResponse;
use tokio::sync::mpsc;

use crate::audit::filter::Filter;
use crate::audit::read::decrypt_entry;
use crate::audit::reader::{AuditRead, PAGE_ENTRIES};
use crate::error::RequestError;

pub(crate) async fn stream_list(
    read: &AuditRead,
    filter: &Filter,
    send: &mpsc::Sender<Result<ListAuditResponse, RequestError>>,
) -> Result<(), RequestError> {
    let hosted = &read.hosted;
    filter.check_account(&hosted.info().map(|info| info.account.clone()).unwrap_or_default())?;
    let first = filter.first.max(hosted.audit_start()?.head.size);
    let size = hosted.replica.view().state().head().size;
    let mut left = filter.limit;
    let (mut low, mut high) = (first.min(size), size);
    while low < high && left > 0 {
        let (from, to) = if filter.newest_first {
            (low.max(high.saturating_sub(PAGE_ENTRIES)), high)
        } else {
            (low, high.min(low + PAGE_ENTRIES))
        };
        let mut entries = read.page(from, to).await?;
        if filter.newest_first {
            entries.reverse();
            high = from;
        } else {
            low = to;
        }
        for chain_entry in entries {
            let entry = decrypt_entry(hosted, &chain_entry)?.entry;
            if !filter.matches(chain_entry.time_ms, &entry) {
                continue;
            }
            let found = ListAuditResponse {
                index: chain_entry.index,
                time_ms: chain_entry.time_ms,
                log_index: chain_entry.log_index,
                position: chain_entry.position,
                entry: Some(entry),
            };
            if send.send(Ok(found)).await.is_err() {
                return Ok(());
            }
            left -= 1;
            if left == 0 {
                return Ok(());
            }
        }
    }
    Ok(())
}
