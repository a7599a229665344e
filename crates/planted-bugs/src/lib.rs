//! Deliberate bugs that show whether the tests find faults. `scripts/planted-bugs` tries each bug.
//!
//! With the feature `enabled`, the environment variable `CONCLAVE_PLANTED_BUG` names one active [`Bug`]. Without the feature,
//! [`Bug::is_active`] is the constant `false`.

#[cfg(all(feature = "enabled", not(debug_assertions)))]
compile_error!("a release build must not contain planted bugs");

/// A mistake that replicated systems have made in practice.
#[derive(Clone, Copy, Debug)]
pub enum Bug {
    /// A listing skips the read barrier.
    StaleRead,
    /// The Raft log acknowledges a write that is only in the page cache.
    AckBeforeFsync,
    /// A vote stays in memory.
    VoteNotSaved,
    /// The store applies a txn again if the proposer retries the txn.
    AppliedTwice,
    /// The store ignores a guard that does not hold.
    GuardSkipped,
    /// The leader counts a failed AppendEntries call as a success.
    AppendNotStored,
    /// A node loses one key while it loads a snapshot.
    SnapshotLosesRecord,
    /// Each process dates one audit entry differently.
    ForkedAuditLog,
    /// The Raft log acknowledges a write that the disk has refused.
    FsyncErrorIgnored,
    /// A node keeps and accepts the shares of replaced root keys.
    OldShareAccepted,
    /// A peer counts in Raft without a proof of being open.
    SealedVoteCounted,
    /// A proof of being open is not bound to its connection.
    ProofReplayed,
    /// A promoted node tells a revoked node of the old group nothing, so that node serves on.
    RevokedNodeServesOn,
    /// The report leaves credentials out of the changes of rights.
    ReportOmitsCredentials,
    /// A follower refuses a snapshot that it has passed, and the leader sends nothing else.
    PassedSnapshotRefused,
    /// A new voter gets no time to catch up, so a busy leader refuses every distant node.
    DistantVoterRefused,
    /// A follower's early commit counts the leader before its sync.
    LeaderCountedUnsynced,
    /// A follower's early commit counts the copies of an entry of an earlier term.
    EarlierTermCounted,
    /// A serving thread calls the backup directory, and so hangs with its mount.
    BackupCallBlocks,
}

impl Bug {
    /// Whether this process has the bug.
    #[inline(always)]
    pub fn is_active(self) -> bool {
        cfg!(feature = "enabled")
            && std::env::var("CONCLAVE_PLANTED_BUG").is_ok_and(|name| name == format!("{self:?}"))
    }
}
