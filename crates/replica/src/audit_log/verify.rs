//! Verifies chain entries from the disk against hashes in memory, because an attacker can recompute
//! a checksum.
//!
//! The audit log is a hash chain, and the node keeps an *anchor* (a trusted chain hash) in memory
//! at intervals. A read is widened to the anchors on both sides, and the entries must lead from the
//! first anchor to the second. After a start, an older file has no anchors until its *outline* is
//! loaded, or a *scrub* has verified the file.

use std::ops::Range;

use conclave_audit::check_chain_entry;
use conclave_proto::audit::ChainEntry;

use super::error::AuditLogError;
use super::files::AuditLog;
use super::layout::ChainEnd;
use super::read::{CHAIN_ENTRIES_PER_READ_MAX, ReadPlan};

/// A read from one anchor to another.
pub(crate) struct VerifiedReadPlan {
    plan: ReadPlan,
    from: ChainEnd,
    to: ChainEnd,
    wanted: Range<u64>,
}

impl AuditLog {
    /// Like [`AuditLog::plan`], for a reader that cannot verify the chain itself.
    ///
    /// # Errors
    /// [`AuditLogError::Unchecked`] for entries whose file needs a scrub first.
    pub(crate) fn plan_verified(
        &self,
        first: u64,
        end: u64,
    ) -> Result<VerifiedReadPlan, AuditLogError> {
        self.check_written(first, end)?;
        let end = end.min(first.saturating_add(CHAIN_ENTRIES_PER_READ_MAX));
        let segments = &self.segments[self.overlapping(first, end)];
        let (mut from, mut to) = (self.written, self.written);
        if let (Some(oldest), Some(newest)) = (segments.first(), segments.last()) {
            let before = oldest.anchors.iter().rfind(|anchor| anchor.size <= first);
            let is_anchored = segments[1..].iter().all(|segment| segment.is_anchored());
            from = *before.filter(|_| is_anchored).ok_or(AuditLogError::Unchecked)?;
            let after = newest.anchors.iter().find(|anchor| anchor.size >= end);
            to = *after.filter(|anchor| anchor.size <= self.written.size).unwrap_or(&self.written);
        }
        Ok(VerifiedReadPlan { plan: self.locate(from.size, to.size), from, to, wanted: first..end })
    }
}

impl VerifiedReadPlan {
    pub(crate) fn run(self) -> Result<Vec<ChainEntry>, AuditLogError> {
        let mut entries = self.plan.run()?;
        let mut numbered = (self.from.size..).zip(&entries);
        let hash = numbered.try_fold(self.from.hash, |hash, (index, entry)| {
            check_chain_entry(&hash, index, entry)
        });
        if hash.ok() != Some(self.to.hash) {
            return Err(AuditLogError::Changed { first: self.from.size, end: self.to.size });
        }
        entries.retain(|entry| self.wanted.contains(&entry.index));
        Ok(entries)
    }
}
