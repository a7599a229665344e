//! Applies committed log entries to the store's state, the blob index and the audit log.
//!
//! The store (`conclave_store`) executes each command in memory. A command yields new *blobs*
//! (record contents) for the blob index, *chain entries* for the hash-chained audit log, and an
//! outcome for each *txn* (transaction).
//!
//! openraft passes entries in groups, called *rounds*. Apply holds the write lock for a round, from
//! the first change to the last write call. Then apply publishes the applied index, reports
//! outcomes to this node's *proposer* (the task that submits this node's txns), and returns the
//! replies for the leader's callers. Every error is fatal, because the replica would diverge.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use conclave_proto::audit::ChainEntry;
use conclave_proto::store::{self as proto, outcome};
use conclave_store::{AppendedEntry, RegisteredSession, SavedChange, UnhashedCheckpoint};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, watch};

use super::changes::ChangeBuffer;
use super::checkpoints::Checkpoints;
use super::content::{AppliedContent, RestoredState};
use super::error::{ApplyError, IndexError};
use super::index::BlobIndex;
use super::pace::Pace;
use super::recent::RecentEntries;
use super::view::AppliedView;
use crate::audit_log::Readers;
use crate::audit_log::{
    AuditLog, AuditLogError, CHAIN_ENTRIES_PER_READ_MAX, HistoryStatus, PublishedStatus, open_gaps,
};
use crate::clock::ClusterClock;
use crate::config::ReplicaConfig;
use crate::counters::Counters;
use crate::histogram::Histogram;
use crate::types::{ApplyReply, CommandError, Entry, LogId, StoredMembership};

/// A read verifies at most this many files by itself, and leaves more to the background scrub.
const FILES_VERIFIED_BY_READ_MAX: usize = 3;

/// The applied state, shared by apply, readers and the snapshot builder.
pub(crate) struct AppliedState {
    pub(super) content: PoisoningLock<AppliedContent>,
    audit_log: Mutex<AuditLog>,
    pub(crate) audit_readers: Readers,
    history: PublishedStatus,
    recent_entries: Mutex<RecentEntries>,
    applied_index: watch::Sender<u64>,
    pub(crate) checkpoints: Checkpoints,
    /// The id of the proposer's client session. The proposer gets only the outcomes of this
    /// session.
    own_session: AtomicU64,
    events: mpsc::UnboundedSender<ProposerEvent>,
    /// Bytes of commands applied since the last snapshot began.
    pub(super) unsnapshotted_bytes: AtomicU64,
    pub(crate) pace: Pace,
    /// How long each round has held the write lock.
    pub(crate) round_times: Histogram,
    clock: Arc<ClusterClock>,
    counters: Arc<Counters>,
}

/// A message from apply to this node's proposer.
#[derive(Debug)]
pub(crate) enum ProposerEvent {
    /// A client session was registered.
    Registered(RegisteredSession),
    /// Txns of the proposer's session were applied.
    Outcomes(Vec<proto::Outcome>),
    /// The replica is shutting down.
    Stop,
}

impl AppliedState {
    /// Starts from a restored state, whose blobs are in `index`.
    pub(crate) fn open(
        config: &ReplicaConfig,
        restored: RestoredState,
        index: BlobIndex,
        events: mpsc::UnboundedSender<ProposerEvent>,
        clock: Arc<ClusterClock>,
        counters: Arc<Counters>,
    ) -> Result<Self, ApplyError> {
        let RestoredState { state, last_applied, membership, audit_start, audit_gaps } = restored;
        let (dir, domain) = (config.audit_dir(), config.domain_id);
        let gaps = open_gaps(&dir, domain, &audit_start, audit_gaps);
        let audit_log = AuditLog::open(&dir, domain, audit_start, gaps, state.head())?;
        let applied_index = watch::Sender::new(state.applied().0);
        Ok(Self {
            content: PoisoningLock::new(AppliedContent {
                changes: Mutex::new(ChangeBuffer::after(&state)),
                written_keys: Mutex::default(),
                state,
                last_applied,
                membership,
                index,
                pre_images: None,
            }),
            history: audit_log.published_status(),
            audit_log: Mutex::new(audit_log),
            audit_readers: Readers::default(),
            recent_entries: Mutex::default(),
            applied_index,
            checkpoints: Checkpoints::default(),
            own_session: AtomicU64::new(0),
            events,
            unsnapshotted_bytes: AtomicU64::new(0),
            pace: Pace::default(),
            round_times: Histogram::default(),
            clock,
            counters,
        })
    }

    pub(crate) fn view(&self) -> AppliedView<'_> {
        AppliedView { content: self.content.read().expect(UNPOISONED) }
    }

    /// Subscribes to the applied index.
    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.applied_index.subscribe()
    }

    /// Reads verified chain entries from the disk. Entries beyond the applied head belong to an
    /// unfinished snapshot install, and are not trusted.
    pub(crate) fn chain_entries(
        &self,
        first: u64,
        end: u64,
    ) -> Result<Vec<ChainEntry>, AuditLogError> {
        let have = self.read(|content| content.state.head().size);
        if end > have {
            return Err(AuditLogError::Absent { first, end, have });
        }
        loop {
            let plan = self.audit_log().plan_verified(first, end);
            match plan {
                Err(AuditLogError::Unchecked) => {
                    self.verify_files(first, end.min(first + CHAIN_ENTRIES_PER_READ_MAX))?;
                }
                plan => return plan?.run(),
            }
        }
    }

    /// Verifies the files with the entries `first..end`, ahead of the background scrub.
    ///
    /// # Errors
    /// [`AuditLogError::Unchecked`] if the next trusted hashes are many files apart.
    pub(crate) fn verify_files(&self, first: u64, end: u64) -> Result<(), AuditLogError> {
        loop {
            let Some(mut scrub) = self.audit_log().scrub_for(first, end) else { return Ok(()) };
            if scrub.files() > FILES_VERIFIED_BY_READ_MAX {
                return Err(AuditLogError::Unchecked);
            }
            let (result, mut audit_log) = (scrub.run(), self.audit_log());
            match result {
                Ok(verified) => audit_log.finish_scrub(verified),
                Err(error) if audit_log.is_current(&scrub) => return Err(error),
                Err(_) => {}
            }
        }
    }

    /// How much of the audit history this node has. Never waits for the files.
    pub(crate) fn history(&self) -> HistoryStatus {
        self.history.get()
    }

    pub(crate) fn take_recent_chain_entries(&self, range: Range<u64>) -> Option<Vec<ChainEntry>> {
        self.recent_entries.lock().take(range)
    }

    /// Whether the disk still has audit segments that are archived, and that no reader needs.
    /// False while the files are busy, because an install holds the lock for a long time.
    pub(crate) fn has_archived_segments(&self) -> bool {
        let Some(on_disk) = self.audit_log.try_lock().map(|log| log.first_segment()) else {
            return false;
        };
        let start = self.view().audit_start();
        let Some(start) = start.ok().filter(|start| start.segment > on_disk) else {
            self.audit_readers.note_removal();
            return false;
        };
        self.audit_readers.permit_removal(start.head.size, Instant::now())
    }

    /// [`AuditLog::write_buffered`], unless the files are busy.
    pub(crate) fn write_buffered_audit(&self) -> Result<bool, AuditLogError> {
        self.audit_log.try_lock().map_or(Ok(false), |mut log| log.write_buffered())
    }

    pub(crate) fn audit_log(&self) -> MutexGuard<'_, AuditLog> {
        // A panic under the lock is harmless: a half-appended round is beyond the range of every
        // reader, and the node stops.
        self.audit_log.lock()
    }

    pub(crate) fn set_own_session(&self, session: u64) {
        self.own_session.store(session, Ordering::Relaxed);
    }

    /// Bytes of commands that a restart would have to replay.
    pub(crate) fn unsnapshotted_bytes(&self) -> u64 {
        self.unsnapshotted_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn stop_proposer(&self) {
        // The proposer may have stopped already.
        let _ = self.events.send(ProposerEvent::Stop);
    }

    /// Calls `read` under the read lock.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&AppliedContent) -> T) -> T {
        read(&self.content.read().expect(UNPOISONED))
    }

    pub(crate) fn state_digest(&self) -> [u8; 32] {
        self.read(|content| content.state.checkpoint()).hash().state_digest
    }

    /// Applies a round of entries in order. Returns one reply for each entry.
    pub(crate) fn apply(&self, entries: &[Entry]) -> Result<Vec<ApplyReply>, ApplyError> {
        let mut round = ApplyRound::default();
        {
            let mut content = self.content.write().expect(UNPOISONED);
            let began = Instant::now();
            let mut audit_log = self.audit_log();
            for entry in entries {
                round.apply(&mut content, entry)?;
            }
            for appended in &round.chain_entries {
                audit_log.append_applied(appended)?;
            }
            audit_log.write()?;
            let mut recent = self.recent_entries.lock();
            round.chain_entries.drain(..).for_each(|appended| recent.push(appended.entry));
            round.applied_index = content.state.applied().0;
            self.round_times.observe(began.elapsed());
        }
        Ok(self.publish(round, entries.len()))
    }

    fn publish(&self, round: ApplyRound, entries: usize) -> Vec<ApplyReply> {
        if let Some(time_ms) = round.time_ms {
            self.clock.record_timestamp(time_ms);
        }
        self.counters.applied_entries.add(entries as u64);
        self.unsnapshotted_bytes.fetch_add(round.bytes, Ordering::Relaxed);
        let outcomes = round.replies.iter().flat_map(|reply| &reply.outcomes);
        outcomes.clone().for_each(|outcome| self.count(outcome));
        let own = self.own_session.load(Ordering::Relaxed);
        let own: Vec<_> = outcomes.filter(|outcome| outcome.session == own).cloned().collect();
        self.applied_index.send_replace(round.applied_index);
        round.checkpoints.into_iter().for_each(|checkpoint| self.checkpoints.queue(checkpoint));
        // Sending fails only if the proposer has stopped.
        for registered in round.registered {
            let _ = self.events.send(ProposerEvent::Registered(registered));
        }
        if !own.is_empty() {
            let _ = self.events.send(ProposerEvent::Outcomes(own));
        }
        round.replies
    }

    fn count(&self, outcome: &proto::Outcome) {
        match outcome.result {
            Some(outcome::Result::Committed(_)) => self.counters.committed_txns.increment(),
            Some(outcome::Result::Conflict(_)) => self.counters.conflicts.increment(),
            Some(outcome::Result::AlreadyApplied(_)) => self.counters.already_applied.increment(),
            Some(outcome::Result::Rejected(_)) | None => self.counters.rejections.increment(),
        }
    }

    /// For a recovery: applies a change from the key journal. See `State::replay`.
    pub(crate) fn replay(&self, change: &SavedChange) -> Result<(), ApplyError> {
        let mut content = self.content.write().expect(UNPOISONED);
        let applied = content.state.replay(change)?;
        for (record, blob) in applied.writes {
            content.index.set(&record, blob.as_deref(), change.log_index())?;
        }
        let mut audit_log = self.audit_log();
        for appended in &applied.chain_entries {
            audit_log.append_applied(appended)?;
        }
        audit_log.write()?;
        Ok(())
    }

    /// For a recovery: continues as a new Raft group whose log begins after `at`. See
    /// `State::skip_to`.
    pub(crate) fn continue_at(
        &self,
        at: LogId,
        membership: StoredMembership,
    ) -> Result<(), ApplyError> {
        let mut content = self.content.write().expect(UNPOISONED);
        content.state.skip_to(at.index)?;
        content.last_applied = Some(at);
        content.membership = membership;
        Ok(())
    }

    /// An empty index for [`Self::replace`].
    pub(crate) fn next_index(&self) -> Result<BlobIndex, IndexError> {
        BlobIndex::create_beside(&self.read(|content| content.index.dir.clone()))
    }

    /// Replaces the applied state with a received snapshot. The snapshot's chain entries must be on
    /// the disk already.
    pub(crate) fn replace(&self, restored: RestoredState, mut index: BlobIndex) {
        let RestoredState { mut state, last_applied, membership, .. } = restored;
        let applied_index = state.applied().0;
        let time_ms = state.time().0;
        {
            let mut content = self.content.write().expect(UNPOISONED);
            content.changes = Mutex::new(ChangeBuffer::after(&state));
            content.written_keys.get_mut().note_loss();
            content.last_applied = last_applied;
            content.membership = membership;
            // Freeing the old ones takes too long for the lock.
            std::mem::swap(&mut content.state, &mut state);
            std::mem::swap(&mut content.index, &mut index);
        }
        self.clock.record_timestamp(time_ms);
        self.applied_index.send_replace(applied_index);
    }
}

/// A lock that refuses everybody after a panic of a writer, who may have applied half a round.
#[expect(clippy::disallowed_types, reason = "parking_lot's locks do not poison")]
type PoisoningLock<T> = std::sync::RwLock<T>;

pub(super) const UNPOISONED: &str =
    "apply panicked, so the applied state is inconsistent and must not be read";

/// The accumulated results of one round of entries.
#[derive(Default)]
struct ApplyRound {
    replies: Vec<ApplyReply>,
    chain_entries: Vec<AppendedEntry>,
    checkpoints: Vec<UnhashedCheckpoint>,
    registered: Vec<RegisteredSession>,
    time_ms: Option<u64>,
    applied_index: u64,
    bytes: u64,
}

impl ApplyRound {
    fn apply(&mut self, content: &mut AppliedContent, entry: &Entry) -> Result<(), ApplyError> {
        let index = entry.log_id.index;
        let mut reply = ApplyReply::default();
        match &entry.payload.command {
            None => content.state.apply_blank(index)?,
            Some(command) => {
                self.bytes += command.bytes().len() as u64;
                let command = command.take_checked().map_err(|error| match error {
                    CommandError::Undecodable(source) => ApplyError::Command { index, source },
                    CommandError::Fatal(fatal) => ApplyError::Fatal(fatal),
                })?;
                let applied = content.state.apply_checked(index, command)?;
                // Txns of one batch often write the same record, and only its last blob is read.
                let mut last_writes = BTreeMap::new();
                for (record, blob) in applied.writes {
                    last_writes.insert(record, blob);
                }
                for (record, blob) in last_writes {
                    content.keep_pre_image(&record)?;
                    content.written_keys.get_mut().note(record);
                    content.index.set(&record, blob.as_deref(), index)?;
                }
                applied
                    .changes
                    .into_iter()
                    .for_each(|change| content.changes.get_mut().push(change));
                self.chain_entries.extend(applied.chain_entries);
                self.checkpoints.extend(applied.is_checkpoint.then(|| content.state.checkpoint()));
                self.registered.extend(applied.registered);
                let time_ms = content.state.time().0;
                self.time_ms = Some(time_ms);
                reply = ApplyReply { time_ms, outcomes: applied.outcomes };
            }
        }
        content.last_applied = Some(entry.log_id);
        if let Some(membership) = &entry.payload.membership {
            content.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
        }
        self.replies.push(reply);
        Ok(())
    }
}
