//! The methods of [`Replica`] that tell who has the complete audit history, and prove its entries.

use std::time::Instant;

use conclave_audit::tree::inclusion_proof;
use conclave_audit::{Hash, Head};
use conclave_store::AuditStart;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::Replica;
use crate::audit_log::ReadPosition;
use crate::audit_log::{AuditLogError, HistoryStatus, read_leaf};
use crate::history::{HistorySurvey, load_outlines, stop_if_damaged, survey_history};
use crate::types::RaftId;

impl Replica {
    /// The older audit entries that this node has yet to fetch or to verify.
    pub fn history(&self) -> HistoryStatus {
        self.core.applied.history()
    }

    /// The proof that the entry `index` is in the Merkle tree of the first `size` audit entries.
    /// Reads at most one block for each level of the tree. Blocks.
    ///
    /// # Errors
    /// Like [`Self::chain_entries`] for `index..size`.
    pub fn inclusion_proof(&self, index: u64, size: u64) -> Result<Vec<Hash>, AuditLogError> {
        let applied = &self.core.applied;
        // Later entries belong to an unfinished snapshot install.
        let have = applied.view().state().head().size;
        if index >= size || size > have {
            return Err(AuditLogError::Absent { first: index, end: size, have });
        }
        let proof = inclusion_proof(index, size, |at| {
            load_outlines(&self.core, at..at + 1);
            applied.verify_files(at, at + 1)?;
            read_leaf(|| applied.audit_log(), at)
        });
        proof.inspect_err(|error| stop_if_damaged(&self.core, error))
    }

    /// Keeps the entries from `first` on readable for a limited time, even if they are archived.
    pub fn begin_audit_read(&self, first: u64) -> ReadPosition {
        self.core.applied.audit_readers.register(first)
    }

    /// The first index and the bytes of each segment on the disk, oldest first.
    pub fn audit_segment_sizes(&self) -> Vec<(u64, u64)> {
        self.core.applied.audit_log().segment_sizes()
    }

    /// Why the last attempt to fetch missing audit entries has failed.
    pub fn history_fetch_failure(&self) -> Option<String> {
        self.core.fetch_failure.lock().clone()
    }

    /// The chain before the segment `number`, if this node has the segment and knows that chain.
    pub fn audit_head_before(&self, number: u64) -> Option<Head> {
        Some(self.core.applied.audit_log().boundary(number)?.head)
    }

    /// The start of the newest part of the audit history without a gap. `None` on a complete node.
    pub fn audit_start_after_gaps(&self) -> Option<AuditStart> {
        let until = self.core.applied.audit_log().gaps().last()?.until.clone();
        Some(AuditStart { segment: until.segment, head: until.head })
    }

    /// Asks `voters` for the state of their audit history, until a majority of them has the
    /// complete, verified history, or until `deadline`.
    pub fn survey_history<'a>(
        &'a self,
        voters: &'a [RaftId],
        deadline: Instant,
    ) -> BoxFuture<'a, HistorySurvey> {
        survey_history(&self.core, voters, deadline).boxed()
    }
}
