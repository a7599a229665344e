//! Listings: the decrypted entries that match a filter.
//!
//! The index names the blocks that may contain a match. Every entry of a listing comes from the
//! verified log. A further account gets its [`AccountView`] of each entry.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, invalid, unavailable};
use conclave_audit::accounts::{self, AccountView};
use conclave_audit::packed::{is_packed, unpack};
use conclave_kms::audit_filter::Filter;
use conclave_proto::audit::ChainEntry;
use conclave_proto::v1::{AuditRange, ListAuditProgress, ListAuditResponse};
use tokio::sync::mpsc;

use crate::audit::read::decrypt_entry;
use crate::audit::reader::AuditRead;
use crate::execute::accounts::{find_further_account, has_further_accounts};

/// The time between two progress reports. A report also keeps the client's timeout from ending a
/// long search without results.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);

type Sender = mpsc::Sender<Result<ListAuditResponse, RequestError>>;

pub(crate) async fn stream_list(
    read: &AuditRead,
    mut filter: Filter,
    send: &Sender,
) -> Result<(), RequestError> {
    let hosted = &read.hosted;
    let first_account = hosted.info().map(|info| info.account.clone()).unwrap_or_default();
    // The records are at least as new as those that have authorized the listing.
    let view = find_further_account(hosted, &read.caller)?.map(|account| AccountView {
        account: account.id.clone(),
        name: account.name.clone(),
        first_account: first_account.clone(),
        since_ms: account.created_ms,
    });
    match has_further_accounts(hosted) {
        true => filter.read_in(&first_account, view.as_ref().map(|view| view.account.as_str())),
        false => filter.check_account(&first_account).map_err(|error| invalid(error.0))?,
    }
    let filter = &filter;
    let size = hosted.replica.view().state().head().size;
    let _position = hosted.replica.begin_audit_read(filter.first);
    let first = filter.first.max(hosted.audit_start()?.head.size).min(size);
    let (mut rest, mut left) = (first..size, filter.limit);
    let mut reported = Instant::now();
    let searched = Some(AuditRange { first, end: size });
    report_progress(filter, ListAuditProgress { remaining: size - first, searched }, send).await?;
    while !rest.is_empty() {
        let candidates = read.candidates(&filter.query, rest, filter.newest_first).await?;
        rest = candidates.rest;
        for range in candidates.ranges {
            let mut entries = read.page(range.start, range.end).await?;
            hosted.scanned_entries.fetch_add(entries.len() as u64, Ordering::Relaxed);
            if filter.newest_first {
                entries.reverse();
            }
            for chain_entry in &entries {
                let Some(found) = select(read, filter, view.as_ref(), chain_entry)? else {
                    continue;
                };
                send_response(send, found).await?;
                left -= 1;
                if left == 0 {
                    return Ok(());
                }
            }
            if reported.elapsed() >= REPORT_INTERVAL {
                reported = Instant::now();
                let remaining = match (&view, filter.newest_first) {
                    // The place of a block would show where another account has a filter's term.
                    (Some(_), _) => size - first,
                    (None, true) => range.start - first,
                    (None, false) => size - range.end,
                };
                report_progress(filter, ListAuditProgress { remaining, searched: None }, send)
                    .await?;
            }
        }
    }
    Ok(())
}

/// The response for an entry that matches.
fn select(
    read: &AuditRead,
    filter: &Filter,
    view: Option<&AccountView>,
    chain_entry: &ChainEntry,
) -> Result<Option<ListAuditResponse>, RequestError> {
    let ChainEntry { index, time_ms, log_index, position, .. } = *chain_entry;
    // The time is not encrypted.
    if !filter.query.period_ms.contains(&time_ms) {
        return Ok(None);
    }
    if view.is_some_and(|view| !may_concern(read, chain_entry, &view.account)) {
        return Ok(None);
    }
    let entry = decrypt_entry(&read.hosted, chain_entry)?.entry;
    let shown = match view {
        Some(view) => view.show(entry),
        None => Some(entry),
    };
    let Some(entry) = shown else { return Ok(None) };
    Ok(filter.query.matches(time_ms, &entry).then(|| ListAuditResponse {
        index,
        time_ms,
        log_index,
        position,
        entry: Some(entry),
        progress: None,
        hash: chain_entry.hash.to_vec(),
    }))
}

/// False if the encoded entry cannot be in the [`AccountView`] of `account`. Most entries in a small
/// account's blocks belong to others, and verifying and decoding them would take most of a search's
/// time.
fn may_concern(read: &AuditRead, chain_entry: &ChainEntry, account: &str) -> bool {
    let decrypt = |it| read.hosted.with_keyring(|keyring| keyring?.decrypt_opening(it));
    // The full decryption reports an unreadable entry.
    let Some(opening) = chain_entry.entry.as_ref().and_then(decrypt) else { return true };
    let unpacked = match is_packed(opening.expose()).then(|| unpack(opening.expose())) {
        Some(None) => return true,
        unpacked => unpacked.flatten(),
    };
    let encoded = unpacked.as_deref().unwrap_or(opening.expose());
    accounts::may_concern(encoded, account)
}

async fn report_progress(
    filter: &Filter,
    progress: ListAuditProgress,
    send: &Sender,
) -> Result<(), RequestError> {
    if !filter.wants_progress {
        return Ok(());
    }
    let progress = Some(progress);
    send_response(send, ListAuditResponse { progress, ..Default::default() }).await
}

async fn send_response(send: &Sender, response: ListAuditResponse) -> Result<(), RequestError> {
    send.send(Ok(response)).await.map_err(|_| unavailable("the reader has disconnected"))
}
