//! Sums the use of keys: from the archive's summaries as far as they reach, and then from the nodes.

use std::sync::Arc;

use conclave_analysis::usage::{Coverage, Usage};
use conclave_archive::read::{Archive, ArchiveQuery};
use conclave_audit::repeats::{RepeatDetector, WINDOW_MS};
use conclave_proto::v1::ListAuditRequest;
use futures::TryStreamExt;

use super::folds::read_coverage;
use super::search::{Search, SearchProgress};
use super::source::AuditSource;
use crate::calls::retry_throttled;
use crate::error::InspectError;

/// The end of the entries that summaries have counted.
#[derive(Default)]
struct SummedEnd {
    index: u64,
    time_ms: u64,
    /// Whether the attempts of one request may lie on both sides.
    splits_request: bool,
}

/// Sums the entries that `request` finds. It has no request id and no limit.
pub async fn read_usage(
    source: &AuditSource,
    request: ListAuditRequest,
    mut on_progress: impl FnMut(SearchProgress),
) -> Result<(Usage, Coverage), InspectError> {
    let mut summed = Usage::default();
    let mut end = SummedEnd::default();
    if let Some(archive) = &source.archive {
        let wanted = source.to_query(&request, 0..u64::MAX).await?;
        end = add_summaries(&mut summed, archive, wanted, &mut on_progress).await?;
    }
    let mut usage = loop {
        let mut usage = summed.clone();
        if add_later_entries(&mut usage, source, &request, &end, &mut on_progress).await? {
            break usage;
        }
        end.splits_request = true;
    };
    let coverage = read_coverage(source, request.since_ms).await?;
    usage.cover_from(request.since_ms.max(coverage.start_ms()));
    Ok((usage, coverage))
}

async fn add_summaries(
    usage: &mut Usage,
    archive: &Arc<Archive>,
    wanted: ArchiveQuery,
    mut on_progress: impl FnMut(SearchProgress),
) -> Result<SummedEnd, InspectError> {
    let period_ms = &wanted.query.period_ms;
    let mut links = archive.links(wanted.entries.clone(), *period_ms.start()).await?;
    links.retain(|link| wanted.may_match(link));
    let Some(last) = links.last() else { return Ok(SummedEnd::default()) };
    let mut end =
        SummedEnd { index: last.entries.end, time_ms: last.last_ms, splits_request: false };
    let mut found = 0;
    let mut summaries = archive.summaries(links);
    while let Some(summary) = summaries.try_next().await? {
        let link = &summary.link;
        on_progress(SearchProgress { found, remaining: Some(end.index - link.entries.start) });
        end.splits_request = summary.extract.awaits_attempt;
        if !period_ms.contains(&link.first_ms) || !period_ms.contains(&link.last_ms) {
            let items = archive.find_in(summary, wanted.clone()).await?;
            items.iter().flat_map(|item| &item.entry).for_each(|entry| usage.add(entry));
            continue;
        }
        archive.note_use_of_summaries();
        for (tally, pattern) in
            summary.tallies().filter(|(_, it)| wanted.query.matches(link.first_ms, it))
        {
            usage.add_many(pattern, tally.entries, tally.repeats);
            found += tally.entries;
        }
    }
    Ok(end)
}

/// Returns false if a retry shows that the entries just before `end` are needed too. They can be
/// many, so they are not read in advance.
async fn add_later_entries(
    usage: &mut Usage,
    source: &AuditSource,
    request: &ListAuditRequest,
    end: &SummedEnd,
    mut on_progress: impl FnMut(SearchProgress),
) -> Result<bool, InspectError> {
    let request = match end.splits_request {
        true => ListAuditRequest {
            since_ms: request.since_ms.max(end.time_ms.saturating_sub(WINDOW_MS)),
            ..request.clone()
        },
        false => ListAuditRequest { first: request.first.max(end.index), ..request.clone() },
    };
    let mut search =
        retry_throttled(&source.client, || Search::start(source, request.clone())).await?;
    let mut later = RepeatDetector::default();
    while let Some(item) = search.next_reporting(&mut on_progress).await? {
        let Some(entry) = &item.entry else { continue };
        let is_near = end.index > 0
            && !end.splits_request
            && item.time_ms <= end.time_ms.saturating_add(WINDOW_MS);
        if is_near && !later.is_repeat(entry) && !entry.retry_of.is_empty() {
            return Ok(false);
        }
        match item.index < end.index {
            true => usage.remember(entry),
            false => usage.add(entry),
        }
    }
    Ok(true)
}
