//! Brings the index in line with the log, in small steps.
//!
//! The first build, new entries and a repair are one procedure, which fills the oldest gap.
//!
//! - New entries come from memory, ten times a second. Apply hands over the entries that it would
//!   otherwise free, up to 4 MiB. The indexer decrypts each entry and picks the terms from the
//!   encoding, without a read of the disk, a hash of the chain or a decoded message. An indexer
//!   that waits for idle time would leave a search after a burst with a long backlog.
//! - A start reads one block for each file, to check the chain hash, and indexes the newest blocks
//!   again, at most 15.
//! - No write is atomic, and only large files are synced. A torn file fails its authentication like
//!   any other damage.
//! - The index leaves the last 64 MiB of the disk alone. The indexer then waits, searches read the
//!   newer entries one by one, and after a minute the node reports a finding.
//! - Archiving removes a run once all of its entries are archived. Until then, the run keeps the
//!   hashed terms of its archived entries.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::host::{Host, IndexError};
use super::run::Run;
use super::runs::Index;
use super::span::Span;
use super::writer::{merge, summarize_block};

/// The only writer of an index. A first build, the work on new entries and a repair are the same
/// procedure: the indexer fills the oldest gap.
///
/// A possible merge precedes every new block. So only a few groups of 16 runs are ever in memory,
/// also while the disk is full.
#[derive(Default)]
pub struct Indexer {
    /// The files of an earlier process that are not checked yet. `None` before the first step.
    unchecked: Option<Vec<Span>>,
}

impl Indexer {
    /// Whether [`Self::step`] has work for a log with the entries `kept`. Does no I/O.
    pub fn has_work(&self, index: &Index, kept: &Range<u64>) -> bool {
        self.unchecked.is_none() || next_task(index, kept).is_some()
    }

    /// Does one piece of work. Returns false if the index is complete.
    ///
    /// # Errors
    /// After any error, the index is still correct, and the next step tries again.
    pub fn step(&mut self, index: &Index, host: &dyn Host) -> Result<bool, IndexError> {
        let kept = host.kept_entries()?;
        let unchecked = match &mut self.unchecked {
            Some(unchecked) => unchecked,
            unlisted @ None => unlisted.insert(host.disk().list()?),
        };
        remove_leftovers(unchecked, index, host, &kept);
        match next_task(index, &kept) {
            None => return Ok(false),
            Some(Task::RemoveArchived(span)) => {
                if let Some(run) = index.run_at(span.blocks().start) {
                    index.remove(host, &run);
                }
            }
            Some(Task::Merge(span)) => merge_children(index, host, span, &kept)?,
            Some(Task::FillGap(block)) => {
                // After a start, the log is shorter than the index until Raft has replayed its log.
                let is_usable = |span: &&Span| {
                    span.blocks().contains(&block) && index.entries_of(**span).end <= kept.end
                };
                match unchecked.iter().filter(is_usable).max_by_key(|span| span.level).copied() {
                    Some(span) => {
                        adopt_file(index, host, span, &kept)?;
                        unchecked.retain(|other| *other != span);
                    }
                    None => index_block(index, host, block, &kept)?,
                }
            }
        }
        Ok(true)
    }
}

enum Task {
    RemoveArchived(Span),
    /// Merges the runs in the span.
    Merge(Span),
    /// Finds a run for the block.
    FillGap(u64),
}

fn next_task(index: &Index, kept: &Range<u64>) -> Option<Task> {
    let spans = index.spans();
    if let Some(first) = spans.first().filter(|span| is_archived(index, **span, kept)) {
        return Some(Task::RemoveArchived(*first));
    }
    let is_ready = |child: Span| is_archived(index, child, kept) || spans.contains(&child);
    let mut parents = spans.iter().filter_map(|span| span.completed_parent());
    if let Some(parent) = parents.find(|parent| parent.children().all(is_ready)) {
        return Some(Task::Merge(parent));
    }
    let mut gap = kept.start / index.block_entries;
    for span in &spans {
        if span.blocks().contains(&gap) {
            gap = span.blocks().end;
        }
    }
    (gap < kept.end / index.block_entries).then_some(Task::FillGap(gap))
}

fn is_archived(index: &Index, span: Span, kept: &Range<u64>) -> bool {
    index.entries_of(span).end <= kept.start
}

/// Removes the unchecked files that are archived, or that a larger run has replaced.
fn remove_leftovers(unchecked: &mut Vec<Span>, index: &Index, host: &dyn Host, kept: &Range<u64>) {
    unchecked.retain(|span| {
        let covering = index.run_at(span.blocks().start).map(|run| run.span());
        let is_obsolete =
            is_archived(index, *span, kept) || covering.is_some_and(|it| it.contains(*span));
        if is_obsolete && covering != Some(*span) {
            host.disk().remove(*span);
        }
        !is_obsolete
    });
}

/// Adds a stored run if the run describes this log, and removes the file otherwise.
fn adopt_file(
    index: &Index,
    host: &dyn Host,
    span: Span,
    kept: &Range<u64>,
) -> Result<(), IndexError> {
    let end = index.entries_of(span).end;
    let last = host.read_entries(end - 1..end)?.pop();
    let last = last.ok_or_else(|| IndexError::NotReady(format!("entry {end} is missing")))?;
    match Run::open(host, span, &last) {
        Ok(run) if index.describes_from(&run, kept.start) => index.insert(host, run),
        Ok(_) | Err(IndexError::Damaged(_)) => {
            host.disk().remove(span);
            index.count_rebuild();
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

fn index_block(
    index: &Index,
    host: &dyn Host,
    block: u64,
    kept: &Range<u64>,
) -> Result<(), IndexError> {
    let range = index.entries_of(Span::of_block(block));
    let entries = host.read_entries(range.start.max(kept.start)..range.end)?;
    index.insert(host, summarize_block(host, block, &entries)?);
    index.indexed_entries.fetch_add(entries.len() as u64, Ordering::Relaxed);
    Ok(())
}

fn merge_children(
    index: &Index,
    host: &dyn Host,
    span: Span,
    kept: &Range<u64>,
) -> Result<(), IndexError> {
    let children = span.children().filter(|child| !is_archived(index, *child, kept));
    let children: Option<Vec<Arc<Run>>> =
        children.map(|child| index.run_at(child.blocks().start)).collect();
    // A search may have discarded a child meanwhile.
    let Some(children) = children else { return Ok(()) };
    host.disk().remove(span);
    match merge(host, span, &children) {
        Ok(run) => {
            index.insert(host, run);
            Ok(())
        }
        Err(error) => {
            host.disk().remove(span);
            for child in &children {
                if matches!(error, IndexError::Damaged(damaged) if damaged == child.span()) {
                    index.discard(host, child);
                }
            }
            Err(error)
        }
    }
}
