//! The set of authentic runs, and searches in the set.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

use super::host::{Host, IndexError};
use super::query::Query;
use super::run::Run;
use super::span::Span;
use super::terms::{Term, TermHash, TermHasher};

/// The entries of a block. A node verifies its log in pieces of this size, so a smaller block
/// would not shorten a read.
const BLOCK_ENTRIES: u64 = 256;
/// Bounds the work of one call, so that concurrent searches can take turns.
const RUNS_PER_CALL_MAX: usize = 64;

/// The index of one node. Searches and the [`Indexer`](super::Indexer) share the index.
pub struct Index {
    pub(super) block_entries: u64,
    /// Disjoint runs by their first block. Nobody holds the lock during I/O.
    runs: Mutex<BTreeMap<u64, Arc<Run>>>,
    rebuilds: AtomicU64,
    pub(super) indexed_entries: AtomicU64,
}

/// The next step of a search.
#[derive(Debug)]
pub struct Candidates {
    /// The entries to read, in the order of the search. Each range lies within a block.
    pub ranges: Vec<Range<u64>>,
    /// The entries that the next call must consider.
    pub rest: Range<u64>,
}

impl Default for Index {
    fn default() -> Self {
        Self::with_block_entries(BLOCK_ENTRIES)
    }
}

impl Index {
    /// An index with smaller blocks, so that a test reaches the higher levels. `block_entries` is
    /// from 1 to 256.
    pub fn with_block_entries(block_entries: u64) -> Self {
        assert!((1..=BLOCK_ENTRIES).contains(&block_entries));
        let (rebuilds, indexed_entries) = Default::default();
        Self { block_entries, runs: Mutex::default(), rebuilds, indexed_entries }
    }

    /// Finds the next entries of `rest` that may match. Call again with [`Candidates::rest`] until
    /// no entry is left.
    pub fn candidates(
        &self,
        host: &dyn Host,
        query: &Query,
        mut rest: Range<u64>,
        newest_first: bool,
    ) -> Candidates {
        // Without the key, the index cannot exclude a block by its terms.
        let clauses = hash_clauses(host, query).unwrap_or_default();
        let mut ranges = Vec::new();
        for _ in 0..RUNS_PER_CALL_MAX {
            if rest.is_empty() || !ranges.is_empty() {
                break;
            }
            let block = if newest_first { rest.end - 1 } else { rest.start } / self.block_entries;
            // An archiving during the search may have left a run without some entries of `rest`.
            let run = self.run_at(block).filter(|run| self.describes_from(run, rest.start));
            let (mut span, mut found) = (Span::of_block(block), vec![true]);
            if let Some(run) = run {
                match run.find_blocks(host, &query.period_ms, &clauses) {
                    Ok(blocks) => (span, found) = (run.span(), blocks),
                    Err(IndexError::Damaged(_)) => self.discard(host, &run),
                    Err(IndexError::NotReady(_) | IndexError::Disk(_)) => {}
                }
            }
            for (block, _) in span.blocks().zip(found).filter(|(_, is_found)| *is_found) {
                let entries = self.entries_of(Span::of_block(block));
                let wanted = entries.start.max(rest.start)..entries.end.min(rest.end);
                ranges.extend((!wanted.is_empty()).then_some(wanted));
            }
            match newest_first {
                true => rest.end = self.entries_of(span).start.max(rest.start),
                false => rest.start = self.entries_of(span).end.min(rest.end),
            }
        }
        if newest_first {
            ranges.reverse();
        }
        Candidates { ranges, rest }
    }

    /// The entries of `kept` in complete blocks without a run. Every search reads these entries.
    pub fn lag(&self, kept: &Range<u64>) -> u64 {
        let end = kept.end - kept.end % self.block_entries;
        let count =
            |range: Range<u64>| range.end.min(end).saturating_sub(range.start.max(kept.start));
        let covered: u64 = self.lock().values().map(|run| count(self.entries_of(run.span()))).sum();
        count(kept.clone()) - covered
    }

    /// The number of runs that were dropped as damaged, missing or outdated.
    pub fn rebuilds(&self) -> u64 {
        self.rebuilds.load(Ordering::Relaxed)
    }

    /// The number of entries that were decrypted for new runs.
    pub fn indexed_entries(&self) -> u64 {
        self.indexed_entries.load(Ordering::Relaxed)
    }

    pub(super) fn entries_of(&self, span: Span) -> Range<u64> {
        span.blocks().start * self.block_entries..span.blocks().end * self.block_entries
    }

    /// Whether the run describes all entries of its span from the index `first` on.
    pub(super) fn describes_from(&self, run: &Run, first: u64) -> bool {
        run.first_entry <= first.max(self.entries_of(run.span()).start)
    }

    pub(super) fn run_at(&self, block: u64) -> Option<Arc<Run>> {
        let runs = self.lock();
        let (_, run) = runs.range(..=block).next_back()?;
        run.span().blocks().contains(&block).then(|| Arc::clone(run))
    }

    /// The spans of all runs, in the order of the log.
    pub(super) fn spans(&self) -> Vec<Span> {
        self.lock().values().map(|run| run.span()).collect()
    }

    /// Adds a run in place of the smaller runs in its span.
    pub(super) fn insert(&self, host: &dyn Host, run: Run) {
        let blocks = run.span().blocks();
        let mut runs = self.lock();
        let replaced: Vec<_> = runs.extract_if(blocks.clone(), |_, _| true).collect();
        runs.insert(blocks.start, Arc::new(run));
        drop(runs);
        replaced.iter().for_each(|(_, run)| remove_file(host, run));
    }

    /// Removes a run with its file. False if a merge or another search came first.
    pub(super) fn remove(&self, host: &dyn Host, run: &Arc<Run>) -> bool {
        let first = run.span().blocks().start;
        let mut runs = self.lock();
        let is_current = runs.get(&first).is_some_and(|current| Arc::ptr_eq(current, run));
        if is_current {
            runs.remove(&first);
            drop(runs);
            remove_file(host, run);
        }
        is_current
    }

    /// Removes a damaged run. The indexer then fills the gap.
    pub(super) fn discard(&self, host: &dyn Host, run: &Arc<Run>) {
        if self.remove(host, run) {
            self.count_rebuild();
        }
    }

    pub(super) fn count_rebuild(&self) {
        self.rebuilds.fetch_add(1, Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Run>>> {
        self.runs.lock()
    }
}

fn remove_file(host: &dyn Host, run: &Run) {
    if run.in_memory.is_none() {
        host.disk().remove(run.span());
    }
}

fn hash_clauses(host: &dyn Host, query: &Query) -> Result<Vec<Vec<TermHash>>, IndexError> {
    let key = host.term_key()?;
    let mut clauses = Vec::new();
    for clause in query.clauses() {
        let terms = clause.into_iter().chain([Term::Any]);
        let mut hashes: Vec<_> = terms.map(|term| TermHasher(&key).hash(term)).collect();
        hashes.sort_unstable();
        hashes.dedup();
        clauses.push(hashes);
    }
    Ok(clauses)
}
