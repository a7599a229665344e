//! Listings: the decrypted entries that match a filter.
//!
//! The index names the blocks that may contain a match. Every entry of a listing comes from the
//! verified log. A further account gets its [`AccountView`] of each entry.

#![expect(clippy::disallowed_methods, reason = "filters decrypted audit entries by account")]

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_api::error::{RequestError, invalid};
use conclave_audit::accounts::{self, AccountView};
use conclave_audit::packed::{is_packed, unpack};
use conclave_kms::audit_filter::Filter;
use conclave_proto::audit::ChainEntry;
use conclave_proto::v1::{AuditRange, ListAuditProgress, ListAuditResponse};
use tokio::sync::mpsc;

use crate::archive_location::ArchiveLocation;
use crate::audit::archive_list::ArchiveListing;
use crate::audit::read::decrypt_entry;
use crate::audit::reader::{AuditRead, ListSender};
use crate::execute::accounts::{find_further_account, has_further_accounts};

pub(crate) async fn stream_list(
    read: &AuditRead,
    mut filter: Filter,
    archive: Option<&Arc<ArchiveLocation>>,
    send: &mpsc::Sender<Result<ListAuditResponse, RequestError>>,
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
    let find_first_kept =
        || Ok::<_, RequestError>(filter.first.max(hosted.audit_start()?.head.size).min(size));
    let mut kept = find_first_kept()?;
    let archive = archive.zip(view.as_ref()).filter(|_| filter.wants_archive);
    let first = if archive.is_some() { filter.first.min(size) } else { kept };
    let remaining = size - first;
    let archive = archive.map(|(location, view)| ArchiveListing {
        read,
        location,
        query: &filter.query,
        view,
        newest_first: filter.newest_first,
        remaining,
    });
    let send = &mut ListSender::new(send, filter);
    let searched = Some(AuditRange { first, end: size });
    send.report(ListAuditProgress { remaining, searched }, Vec::new()).await?;

    let mut archived = first..kept;
    if let Some(archive) = archive.as_ref().filter(|_| !filter.newest_first) {
        // The nodes go on trimming meanwhile.
        while !archived.is_empty() && !send.is_full() {
            archive.send(archived, send).await?;
            archived = kept..find_first_kept()?;
            kept = archived.end;
        }
    }
    send_kept(read, filter, view.as_ref(), kept..size, remaining, send).await?;
    match archive {
        Some(archive) if !archived.is_empty() && !send.is_full() => {
            archive.send(archived, send).await
        }
        _ => Ok(()),
    }
}

/// Searches `entries` on this node's disk. `all` is the number of entries in the whole search.
async fn send_kept(
    read: &AuditRead,
    filter: &Filter,
    view: Option<&AccountView>,
    entries: Range<u64>,
    all: u64,
    send: &mut ListSender<'_>,
) -> Result<(), RequestError> {
    let mut rest = entries.clone();
    while !rest.is_empty() && !send.is_full() {
        let candidates = read.candidates(&filter.query, rest, filter.newest_first).await?;
        rest = candidates.rest;
        for range in candidates.ranges {
            let mut page = read.page(range.start, range.end).await?;
            read.hosted.scanned_entries.fetch_add(page.len() as u64, Ordering::Relaxed);
            if filter.newest_first {
                page.reverse();
            }
            for chain_entry in &page {
                let Some(found) = select(read, filter, view, chain_entry)? else { continue };
                send.send_entry(found).await?;
                if send.is_full() {
                    return Ok(());
                }
            }
            if send.is_report_due() {
                let remaining = match (view, filter.newest_first) {
                    // The place of a block would show where another account has a filter's term.
                    (Some(_), _) => all,
                    (None, true) => range.start - entries.start,
                    (None, false) => entries.end - range.end,
                };
                send.report(ListAuditProgress { remaining, searched: None }, Vec::new()).await?;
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
        unread: Vec::new(),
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
