//! Verifies chain entries from the disk against hashes in memory, because an attacker can recompute
//! a checksum.
//!
//! The audit log is a hash chain, and the node keeps an *anchor* (a trusted chain hash) in memory
//! at intervals. A read is widened to the anchors on both sides, and the entries must lead from the
//! first anchor to the second. After a start, older files have no anchors until the *scrub* has
//! verified the files in the background.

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
    /// [`AuditLogError::Unchecked`] for old entries, until the scrub has ended.
    pub(crate) fn plan_verified(
        &self,
        first: u64,
        end: u64,
    ) -> Result<VerifiedReadPlan, AuditLogError> {
        self.check_written(first, end)?;
        let end = end.min(first.saturating_add(CHAIN_ENTRIES_PER_READ_MAX));
        let before = &self.anchors[..self.anchors.partition_point(|it| it.size <= first)];
        let from = *before.last().ok_or(AuditLogError::Unchecked)?;
        let after = self.anchors.get(self.anchors.partition_point(|it| it.size < end));
        let to = *after.filter(|it| it.size <= self.written.size).unwrap_or(&self.written);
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
