//! [`Replica`], the interface of this crate for the server.
//!
//! A replica is one node's copy of a domain: a Raft group with its records and its audit log. A
//! node starts *sealed*, that is, without the root key. The server calls, in this order:
//!
//! 1. `start`, which loads the files. The applied state is readable from then on.
//! 2. `authenticate_disk` and `set_disk_key`, once the node has the root key. The *disk key* is the
//!    node's own MAC key for its files, and the root key unlocks the disk key.
//! 3. `set_participating`. The replica checks its disk and its state against the other voters, and
//!    becomes *ready*.
//! 4. `propose` for each *txn* (a transaction on the records), and `read_index`, `wait_applied` and
//!    `view` for each linearizable read.
//!
//! Methods that reach openraft return boxed futures. Otherwise every crate that awaits such an
//! `async fn` would compile the body again, and with the body most of openraft.

mod backup;
mod fence;
mod file_sweep;
mod history;
mod measurements;
mod membership;
mod space;
mod start;
mod status;
#[cfg(test)]
mod tests;
mod unapplied;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_crypto::Key;
use conclave_proto::audit::ChainEntry;
use conclave_proto::peer::replication_server::ReplicationServer;
use conclave_proto::peer::{ReadIndexRequest, read_index_response};
use conclave_store::{StateCheckpoint, TxnBody};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::audit_log::{AuditLogError, BoundaryFile, CHAIN_ENTRIES_PER_READ_MAX};
use crate::clock::ClockStatus;
use crate::core::{Core, stop_replica};
use crate::counters::Counters;
use crate::disk::{FileError, is_out_of_space};
use crate::history::{load_outlines, save_boundaries, stop_if_damaged};
use crate::leader::{LeaderCallError, Unavailable};
use crate::proposer::{Arrival, ProposeError, Proposer, QuotaGuard, TxnOutcome};
use crate::readiness::Readiness;
use crate::service::ReplicationService;
use crate::startup_check::propose_checkpoint;
use crate::state_machine::AppliedView;

pub use self::backup::SnapshotFile;
pub use self::fence::PollOutcome;
pub use self::file_sweep::SweepError;
pub use self::measurements::FollowerProgress;
pub use self::start::StartError;
pub use self::status::ReplicaStatus;
pub use self::unapplied::UnappliedPlacement;

/// The pause between two attempts to reach a leader. A leader change ends the pause early.
const RETRY_AFTER: Duration = Duration::from_millis(25);
/// The timeout of one attempt to get a read index.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle of a running replica. Clones share the replica.
#[derive(Clone)]
pub struct Replica {
    core: Arc<Core>,
    proposer: Proposer,
    tasks: Arc<parking_lot::Mutex<Option<Tasks>>>,
    unapplied_placements: Arc<[UnappliedPlacement]>,
}

struct Tasks {
    /// The tasks that end when Raft stops.
    raft_tasks: Vec<JoinHandle<()>>,
    /// Aborted at shutdown, because these tasks wait for a long time and need no cleanup.
    aborted: Vec<JoinHandle<()>>,
}

impl Replica {
    /// Proposes a txn, and waits for the outcome until `deadline`. The txn is held back until the
    /// replica is ready.
    pub fn propose(
        &self,
        body: TxnBody,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<TxnOutcome, ProposeError>> {
        self.propose_holding(body, deadline, None, Arrival::Alone)
    }

    /// Like [`Self::propose`], and keeps `held` until the txn leaves the queue. A txn stays in the
    /// queue when its caller gives up, so a quota must outlive the call.
    pub fn propose_holding(
        &self,
        body: TxnBody,
        deadline: Instant,
        held: Option<QuotaGuard>,
        arrival: Arrival,
    ) -> BoxFuture<'_, Result<TxnOutcome, ProposeError>> {
        async move {
            if !self.core.readiness.wait_until_ready(deadline).await {
                return Err(ProposeError::Unavailable);
            }
            self.proposer.propose(body, deadline, held, arrival).await
        }
        .boxed()
    }

    /// The key for the MACs on this replica's disk, once the key is known.
    pub fn disk_key(&self) -> Option<Arc<Key>> {
        self.core.mac.key()
    }

    /// Whether the disk was unused at the start: no log entry, no vote, no snapshot, and nothing
    /// recorded about the disks of other nodes.
    pub fn was_blank(&self) -> bool {
        let Core { log_end, snapshots, rollback, .. } = &*self.core;
        log_end.is_blank() && snapshots.index().is_none() && rollback.is_empty()
    }

    /// Verifies the MACs of this node's files with the candidate disk keys, and returns the key
    /// that matches the log.
    ///
    /// `None` if the log, the snapshot or the rollback detector's file matches none of `keys`.
    /// During a key change, the three files may have different keys.
    pub fn authenticate_disk(&self, keys: Vec<Key>) -> Option<Key> {
        let Core { log_end, snapshots, rollback, .. } = &*self.core;
        let is_own = keys.iter().any(|key| snapshots.is_authentic(key))
            && keys.iter().any(|key| rollback.is_authentic(key));
        keys.into_iter().find(|key| is_own && log_end.is_authentic(key))
    }

    /// Sets the MAC key for all later writes. A replica that starts sealed writes nothing before
    /// the first call. The caller must keep the previous key until [`Replica::settle_disk_key`]
    /// has returned the new one.
    ///
    /// # Errors
    /// If a disk write fails. Each file then has one of the two keys.
    pub fn set_disk_key(&self, key: Key) -> Result<(), FileError> {
        let Core { mac, rollback, snapshots, .. } = &*self.core;
        let mut has_stale_files = mac.has_stale_files.lock();
        if mac.is_pending() {
            let boundaries = BoundaryFile::in_dir(&self.core.config.data_dir).load(Some(&key));
            self.core.applied.audit_log().adopt_boundaries(boundaries);
            *has_stale_files = !rollback.is_authentic(&key);
            mac.set(key);
            // An earlier process may have renamed the snapshot without a sync.
            let written = snapshots.update_mac().inspect_err(|_| *has_stale_files = true);
            return match written.and_then(|()| self.update_stale_files(&mut has_stale_files)) {
                // A node must open on a full disk.
                Err(error) if is_out_of_space(&error.source) => {
                    tracing::warn!(%error, "a file keeps its previous MAC until the disk has space");
                    Ok(())
                }
                written => written,
            };
        }
        if !mac.key().is_some_and(|current| current.ct_eq(&key)) {
            // Write the files under the present key first. So they never have three keys, and a
            // disk that refuses these writes stays under a single key.
            self.update_file_macs()?;
            *has_stale_files = true;
            mac.set(key);
            // Under the old key, these files would cost the next start a scrub of the whole log.
            self.core.outlines_outdated.notify_one();
        }
        self.update_stale_files(&mut has_stale_files)
    }

    /// Gives the log, the snapshot and the rollback detector's file durable MACs under the current
    /// disk key, and returns that key. Only such a key may be stored without its predecessor: after
    /// a restart, a file without a matching MAC counts as forged.
    ///
    /// # Errors
    /// If a disk write fails, or the replica has no key or has stopped.
    pub async fn settle_disk_key(&self) -> io::Result<Arc<Key>> {
        let key = {
            let mut has_stale_files = self.core.mac.has_stale_files.lock();
            self.update_stale_files(&mut has_stale_files).map_err(io::Error::other)?;
            self.disk_key().ok_or_else(|| io::Error::other("this node is sealed"))?
        };
        self.write_mac().await?;
        Ok(key)
    }

    fn update_stale_files(&self, has_stale_files: &mut bool) -> Result<(), FileError> {
        if *has_stale_files {
            self.update_file_macs()?;
            *has_stale_files = false;
        }
        Ok(())
    }

    fn update_file_macs(&self) -> Result<(), FileError> {
        self.core.snapshots.update_mac()?;
        self.core.rollback.save_unconditionally()
    }

    /// Waits until the log has a durable MAC under the current disk key, as after any new entry.
    ///
    /// # Errors
    /// If a disk write fails, or the replica has stopped.
    pub async fn write_mac(&self) -> io::Result<()> {
        self.core.log.open()?.write_mac().await
    }

    /// Stops Raft until the process restarts. [`Replica::status`] shows the reason.
    pub fn stop_with_reason(&self, reason: String) {
        stop_replica(&self.core, reason);
    }

    /// Starts or suspends the participation in Raft. The replica of a sealed node does not vote,
    /// acknowledge or propose, but its state stays readable.
    pub fn set_participating(&self, participates: bool) {
        self.core.readiness.set_participating(participates);
        self.core.clock.set_open(participates);
    }

    /// The progress of the startup checks. Proposals wait for [`Readiness::Ready`].
    pub fn readiness(&self) -> Readiness {
        self.core.readiness.get()
    }

    /// Whether this node reached a leader with a majority within twice the longest election
    /// timeout, and has the state of a majority.
    pub fn has_quorum(&self) -> bool {
        // After a stop, no task updates the quorum monitor any more.
        let readiness = &self.core.readiness;
        self.core.quorum.has_quorum() && readiness.is_ready() && readiness.stop_reason().is_none()
    }

    /// Waits until the last contact with a majority is too old for [`Replica::has_quorum`].
    pub async fn quorum_lost(&self) {
        self.core.quorum.lost().await;
    }

    /// The read index for a linearizable read. The state at this index includes every write that
    /// was acknowledged before the call.
    pub fn read_index(&self, deadline: Instant) -> BoxFuture<'_, Result<u64, Unavailable>> {
        async move {
            loop {
                let timeout = remaining(deadline)?.min(READ_INDEX_TIMEOUT);
                match self.core.call_leader(ReadIndexRequest {}, timeout).await {
                    Ok(response) => {
                        if let Some(read_index_response::Result::LogIndex(index)) = response.result
                        {
                            return Ok(index);
                        }
                    }
                    Err(LeaderCallError::Stopped) => return Err(Unavailable),
                    Err(error) => tracing::debug!(%error, "no read index yet"),
                }
                self.core.pause_before_retry(RETRY_AFTER).await;
            }
        }
        .boxed()
    }

    /// Waits until this replica has applied `index`.
    pub async fn wait_applied(&self, index: u64, deadline: Instant) -> Result<(), Unavailable> {
        let mut applied = self.core.applied.watch();
        let reached = applied.wait_for(|applied| *applied >= index);
        match tokio::time::timeout_at(deadline.into(), reached).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Unavailable),
        }
    }

    /// Subscribes to the applied index.
    pub fn applied_watch(&self) -> watch::Receiver<u64> {
        self.core.applied.watch()
    }

    /// A consistent view of the applied state. The view blocks apply: see [`AppliedView`].
    pub fn view(&self) -> AppliedView<'_> {
        self.core.applied.view()
    }

    /// The estimated cluster time in milliseconds since 1970. `None` before the first applied
    /// timestamp.
    pub fn now_ms(&self) -> Option<u64> {
        self.core.clock.now_ms()
    }

    /// The latest time that the clocks of a majority of the voters had passed at every call in the
    /// last seconds, in milliseconds since 1970. Must be called regularly.
    ///
    /// `None` on a follower, and while too few voters respond.
    pub fn majority_time_ms(&self) -> Option<u64> {
        let metrics = self.core.metrics();
        let configs = metrics.membership_config.get_joint_config();
        let (clock, now) = (&self.core.clock, Instant::now());
        let is_leader = metrics.state.is_leader();
        let passed = is_leader.then(|| clock.passed(self.core.own_id(), configs, now)).flatten();
        clock.steady(passed, now)
    }

    /// The local wall clock in milliseconds since 1970, held back if it has jumped ahead since the
    /// node was opened.
    pub fn own_clock_ms(&self) -> u64 {
        self.core.clock.own_ms()
    }

    /// The raw wall clock and the cluster time, for reports.
    pub fn clock_status(&self) -> ClockStatus {
        self.core.clock.status()
    }

    /// Whether the cluster time is unknown, or is more than 10 s from this node's wall clock. One
    /// of them is then wrong, so retention must delete nothing.
    pub fn is_time_in_doubt(&self) -> bool {
        self.core.clock.is_in_doubt()
    }

    /// The current status of this replica.
    pub fn status(&self) -> ReplicaStatus {
        ReplicaStatus::of(&self.core)
    }

    /// Digest over all records applied so far.
    pub fn state_digest(&self) -> [u8; 32] {
        self.core.applied.state_digest()
    }

    /// The digests at the most recent checkpoints, oldest first. A checkpoint is a log entry at
    /// which every replica notes the digests of its records and of its audit log.
    pub fn checkpoints(&self) -> Vec<StateCheckpoint> {
        self.core.applied.checkpoints.list()
    }

    /// The counters for the server's metrics.
    pub fn counters(&self) -> &Counters {
        &self.core.counters
    }

    /// Reads the chain entries `first..end` of the audit log, at most
    /// [`CHAIN_ENTRIES_PER_READ_MAX`](crate::CHAIN_ENTRIES_PER_READ_MAX). Verifies the entries from
    /// the disk against hashes in memory.
    pub fn chain_entries(&self, first: u64, end: u64) -> Result<Vec<ChainEntry>, AuditLogError> {
        load_outlines(&self.core, first..end.min(first.saturating_add(CHAIN_ENTRIES_PER_READ_MAX)));
        self.core
            .applied
            .chain_entries(first, end)
            .inspect_err(|error| stop_if_damaged(&self.core, error))
    }

    /// Takes the newly applied chain entries `range` from memory, which is much cheaper than
    /// [`Self::chain_entries`]. For a single reader: the entries and all older ones are then gone.
    pub fn take_recent_chain_entries(
        &self,
        range: std::ops::Range<u64>,
    ) -> Option<Vec<ChainEntry>> {
        self.core.applied.take_recent_chain_entries(range)
    }

    /// Lets other nodes go first in elections, for example because this node is sealed or about to
    /// stop. The node still votes, and leads if no other node does.
    pub fn set_yield_leadership(&self, yield_leadership: bool) {
        self.core.yield_leadership.store(yield_leadership, Ordering::Relaxed);
    }

    /// Uses new connections to the other members for all later calls. Running calls continue, and
    /// replication streams move over after their requests in flight.
    pub fn reconnect(&self) {
        self.core.peers.reconnect();
    }

    /// Forgets how far the disks of the other nodes have come, which this node records to detect
    /// rollbacks. The server calls this after a compromised node was removed, or after a recovery.
    pub fn forget_peer_positions(&self) {
        self.core.rollback.forget();
    }

    /// Waits until a majority of the voters has saved a commit index that covers all writes
    /// acknowledged before the call. A node saves a commit index only together with later entries,
    /// so two more entries are proposed.
    pub fn persist_commit_index(
        &self,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), Unavailable>> {
        async move {
            let mut left = 2;
            while left > 0 {
                remaining(deadline)?;
                match propose_checkpoint(&self.core).await {
                    true => left -= 1,
                    false => self.core.pause_before_retry(RETRY_AFTER).await,
                }
            }
            Ok(())
        }
        .boxed()
    }

    /// Waits until Raft stops, after [`Replica::shutdown`], a fatal error or the failure of a
    /// background task. Returns the reason.
    pub async fn stopped(&self) -> String {
        self.core.until_stopped().await;
        self.status().stopped.unwrap_or_else(|| "Raft has stopped".to_owned())
    }

    /// Starts a snapshot in the background, regardless of the log's length. Does nothing before the
    /// first entry is applied, because openraft would stop at the failed snapshot.
    pub fn trigger_snapshot(&self) -> BoxFuture<'_, Result<(), Unavailable>> {
        async move {
            if self.core.applied.read(|content| content.last_applied).is_none() {
                return Ok(());
            }
            self.core.raft.trigger().snapshot().await.map_err(|_| Unavailable)
        }
        .boxed()
    }

    /// Purges the log through `upto` in the background, as far as the snapshot covers the entries.
    /// Keeps no entries for lagging followers.
    pub fn purge_log(&self, upto: u64) -> BoxFuture<'_, Result<(), Unavailable>> {
        async move { self.core.raft.trigger().purge_log(upto).await.map_err(|_| Unavailable) }
            .boxed()
    }

    /// The gRPC service for the peer listener. The listener must admit only members.
    pub fn services(&self) -> ReplicationServer<ReplicationService> {
        ReplicationService::server(self.core.clone())
    }

    /// Stops the replica, and fails the waiting txns. Acknowledged writes are durable with or
    /// without a shutdown.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        async move {
        self.core.is_shutting_down.store(true, Ordering::Relaxed);
        self.core.applied.stop_proposer();
        self.core.log_space.stop_waiting();
        if let Err(error) = self.core.raft.try_shutdown().await {
            tracing::error!(%error, "Raft did not stop cleanly");
        }
        let tasks = self.tasks.lock().take();
        if let Some(Tasks { raft_tasks, aborted }) = tasks {
            aborted.iter().for_each(JoinHandle::abort);
            for task in raft_tasks.into_iter().chain(aborted) {
                // The only error is the abort.
                let _ = task.await;
            }
        }
        if let Err(error) = self.core.rollback.save() {
            tracing::warn!(%error, "cannot save the rollback detector's file: check this node's disk");
        }
        save_boundaries(&self.core);
        if let Err(error) = self.core.applied.audit_log().sync() {
            tracing::error!(%error, "cannot sync the audit log; the next start restores the missing entries");
        }
        }.boxed()
    }
}

fn remaining(deadline: Instant) -> Result<Duration, Unavailable> {
    let remaining = deadline.saturating_duration_since(Instant::now());
    if remaining.is_zero() { Err(Unavailable) } else { Ok(remaining) }
}
