//! Deliberate bugs that show whether the tests find faults. `scripts/planted-bugs` tries each bug.
//!
//! With the feature `enabled`, the environment variable `CONCLAVE_PLANTED_BUG` names one active [`Bug`]. A model plants a bug
//! for its own thread instead, with [`with_bug`]. In a release build, [`Bug::is_active`] is the constant `false`.

use std::cell::Cell;

#[cfg(all(feature = "enabled", not(debug_assertions)))]
compile_error!("a release build must not contain planted bugs");

/// A mistake that replicated systems have made in practice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    /// A leader's notice names an entry of an earlier term.
    EarlierTermNamed,
    /// A follower believes a notice that names no term, or another one.
    NoticeTermIgnored,
    /// A follower commits a change of a record early.
    WriteCommittedEarly,
    /// A promotion promises to lose no write, although a silent member may have been promoted.
    SilentSiteCalledLossless,
    /// A fenced member keeps its challenge when it answers the survey of a promotion.
    ResumeSurvivesSurvey,
    /// A node keeps a root key that has ended, and serves with it.
    EndedRootKept,
    /// A rekey commits without a member that needs a share of it to open.
    StrandedMemberIgnored,
    /// A node deletes its last share when another rekey supersedes it.
    LastShareDeleted,
    /// A pending rekey does not wrap the complete root key.
    CompleteRootNotWrapped,
    /// A pending rekey escrows no share for a missing member.
    SharesNotEscrowed,
    /// A member without the pending root key demands that key from a new member.
    UnheldRootDemanded,
    /// A restarted member asks a new member to prove a root key that a later rekey has replaced.
    ReplacedRootDemanded,
    /// A leaving node generates the next root key.
    LeavingNodeDeals,
    /// A node tries to unwrap only its newest share.
    OnlyNewestShareTried,
    /// Nobody ends the reservation of a failed rekey.
    ReservationKept,
    /// Restart readiness takes any majority to open while a rekey is pending.
    AnyMajorityPromised,
    /// `operator prove` lets operators destroy other shares that may yet count.
    OtherSharesDismissed,
    /// A merge drops imported material that a restored primary has forgotten.
    PendingImportDropped,
    /// A primary begins its deletion when a restore has lost its replica.
    LostReplicaCountsAsDestroyed,
    /// The tombstone of an earlier copy keeps a later copy of the key out of a salvage.
    TombstoneHidesOtherCopies,
    /// A salvage brings deleted material back without a word.
    DeletedMaterialUnnamed,
    /// A restored domain greets its linked domains before anybody has added the links again.
    RestoredCopyDials,
    /// The residency report takes material from another history for its own.
    ImportLeavesNoGap,
    /// After a trim of the audit log, the retention keeps every backup from before a recovery.
    TrimmedLogKeepsBackups,
    /// A salvage of objects also covers the backups between them, which it has not read.
    ObjectsCoverBackups,
    /// A restore salvages keys from an object that the retention has deleted.
    HiddenObjectSalvaged,
    /// The trim takes a file in a cold storage class for verified.
    UnreadFileTrimmed,
    /// The leader takes a read of the archive that has failed for a missing file.
    OutageTakenForLoss,
    /// The leader takes an empty mount point for an emptied archive.
    EmptyLocationFilled,
    /// The trim takes any missing file for expired, once an expiry is stated.
    YoungFileExpires,
    /// The trim writes an expired file again.
    ExpiredFileRenewed,
    /// One round of sweeps erases a key.
    SecondRoundSkipped,
    /// A sweep leaves the old segments of the Raft log.
    SweepKeepsSegment,
    /// A sweep leaves the old files of the cache.
    SweepKeepsCache,
    /// A request that has the answer of its device does not check the key store again.
    StoreCheckSkipped,
    /// A batch checks the guard of a limit only for the first of its uses.
    LimitGuardRemembered,
}

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Runs `work` with `bug` active on this thread.
///
/// # Panics
/// In a release build, which has no bugs to activate.
pub fn with_bug<T>(bug: Bug, work: impl FnOnce() -> T) -> T {
    let before = PLANTED.replace(Some(bug));
    assert!(bug.is_active(), "a release build has no planted bugs");
    let result = work();
    PLANTED.set(before);
    result
}

impl Bug {
    /// Whether this process or this thread has the bug.
    #[inline(always)]
    pub fn is_active(self) -> bool {
        let is_named =
            || std::env::var("CONCLAVE_PLANTED_BUG").is_ok_and(|name| name == format!("{self:?}"));
        cfg!(debug_assertions) && PLANTED.get() == Some(self)
            || cfg!(feature = "enabled") && is_named()
    }
}
