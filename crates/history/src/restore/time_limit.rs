//! The operators' limit on what a recovery takes from the key journal.

/// The time of `--until`, for a source that ends at `source_ms`.
#[derive(Clone, Copy)]
pub(super) struct TimeLimit {
    pub(super) until_ms: u64,
    pub(super) source_ms: u64,
}

impl TimeLimit {
    /// Whether something that the source lacks is too late. A forger can claim any time, so a limit
    /// that is not after the source's end rejects everything.
    pub(super) fn rejects(self, claimed_ms: u64) -> bool {
        self.until_ms <= self.source_ms || claimed_ms > self.until_ms
    }
}
