//! [`Replica`], the interface of this crate for the server.
//!
//! Methods that reach openraft return boxed futures. The body of an `async fn` is compiled again in
//! every crate that awaits the function, and with the body most of openraft.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex as StdMutex, PoisonError};
use std::time::{Duration, Instant};

use conclave_crypto::{Entropy, Key, SystemEntropy};
use conclave_proto::audit::Step;
use conclave_proto::peer::replication_server::ReplicationServer;
use conclave_proto::peer::{
    AddLearnerRequest, ChangeMembersRequest, ReadIndexRequest, add_learner_response,
    change_members_response, read_index_response,
};
use conclave_proto::raft::Node;
use conclave_proto::store::{Guard, MemberChange};
use conclave_store::{CheckpointNote, GuardDigest, RecordId, TxnBody};
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::errors::RaftError;
use tokio::sync::{Mutex, RwLock, mpsc, watch};
use tokio::task::JoinHandle;
use tonic::Code;

use crate::applied::{Applied, AppliedView, ApplyError, Restored};
use crate::campaign;
use crate::clock::ClusterClock;
use crate::config::{ConfigError, ReplicaConfig};
use crate::core::{Core, Unanswered};
use crate::counters::Counters;
use crate::decided::{Decided, ProposeError};
use crate::disk::{FileError, OnFile, create_dir};
use crate::disk_mac::DiskMac;
use crate::duties;
use crate::hearing::Hearing;
use crate::log::{LogStore, Owner};
use crate::machine::Machine;
use crate::network::Network;
use crate::peers::{Identity, PeerDialer, Peers};
use crate::proposer::Proposer;
use crate::quorum::QuorumMonitor;
use crate::returning;
use crate::segments::SegmentsError;
use crate::service::ReplicationService;
use crate::snapshot::{SnapshotError, SnapshotStore};
use crate::standing::{Standing, Standings};
use crate::status::ReplicaStatus;
use crate::types::{PeerNode, RaftId};
use crate::witness::Witness;

/// The pause between two attempts to reach a leader. A leader change ends the pause early.
const RETRY_AFTER: Duration = Duration::from_millis(25);
/// The timeout of one attempt to get a read index.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle of a running replica. Clones share the replica.
#[derive(Clone)]
pub struct Replica {
    core: Arc<Core>,
    proposer: Proposer,
    tasks: Arc<StdMutex<Option<Tasks>>>,
}

struct Tasks {
    /// The tasks that end when Raft stops.
    ending: Vec<JoinHandle<()>>,
    /// Aborted at shutdown, because the task waits for other nodes and needs no cleanup.
    returning: JoinHandle<()>,
}

impl Replica {
    /// Opens the data directory and starts Raft. The applied state is rebuilt from the last
    /// snapshot and the log, so a long log slows the start.
    pub fn start(
        config: ReplicaConfig,
        dialer: Arc<dyn PeerDialer>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        async move {
            let raft_config = Arc::new(config.raft_config()?);
            create_dir(&config.data_dir).on(&config.data_dir)?;
            let clock = Arc::new(ClusterClock::new(config.wall_clock.clone()));
            let counters = Arc::new(Counters::default());
            let (notices, noticed) = mpsc::unbounded_channel();
            let mac = match config.starts_silent {
                true => DiskMac::awaited(),
                false => DiskMac::without(),
            };
            let mac = Arc::new(mac);

            let opening = {
                let (config, clock, counters) = (config.clone(), clock.clone(), counters.clone());
                let mac = mac.clone();
                tokio::task::spawn_blocking(move || open(&config, &mac, notices, clock, counters))
            };
            let (applied, snapshots, log) =
                opening.await.map_err(|error| StartError::Raft(error.to_string()))??;
            log.check_snapshot(applied.read(|content| content.last_applied))
                .await
                .on(&config.data_dir)?;

            let peers = Arc::new(Peers::new(&config, dialer));
            let start = {
                let mut start = [0; 8];
                SystemEntropy.fill(&mut start);
                u64::from_be_bytes(start)
            };
            let held = log.held();
            let held_at_start = held.get();
            let floor =
                log.log_state().on(&config.data_dir)?.last_log_id.map_or(0, |last| last.index);
            let witness = Arc::new(Witness::open(&config.data_dir, start, held, mac.clone()));
            let standing = Arc::new(Standings::new(config.starts_silent));
            let network = Network {
                peers: peers.clone(),
                clock: clock.clone(),
                witness: witness.clone(),
                standing: standing.clone(),
            };
            let machine = Machine {
                applied: applied.clone(),
                snapshots: snapshots.clone(),
                counters: counters.clone(),
                standing: standing.clone(),
            };
            let ending = log.ending();
            let (room, coder) = (log.room(), log.coder());
            let raft =
                openraft::Raft::new(config.raft_id, raft_config, network, log, machine).await;
            let raft = raft.map_err(|fatal| StartError::Raft(fatal.to_string()))?;
            let election_ms = (config.election_min_ms, config.election_max_ms);
            let (shortest, longest) =
                (Duration::from_millis(election_ms.0), Duration::from_millis(election_ms.1));
            let hearing = Hearing::new(shortest, longest, Instant::now());
            let core = Arc::new(Core {
                identity: Identity::new(&config.cluster, config.domain_id),
                config,
                raft,
                applied,
                snapshots,
                room,
                coder,
                mac,
                ending,
                clock,
                hearing,
                quorum: QuorumMonitor::new(2 * longest),
                reluctant: AtomicBool::new(false),
                peers,
                counters,
                witness,
                standing,
                gate: Arc::new(RwLock::new(())),
                members: Arc::new(Mutex::new(())),
                receiving: Arc::new(Mutex::new(())),
            });
            let mut nonce = [0; 16];
            SystemEntropy.fill(&mut nonce);
            let (proposer, proposing) = Proposer::start(core.clone(), noticed, nonce);
            let scrubbed = core.clone();
            tokio::task::spawn_blocking(move || returning::scrub(&scrubbed));
            let ending = vec![
                proposing,
                tokio::spawn(duties::run(core.clone())),
                tokio::spawn(campaign::send_heartbeats(core.clone())),
                tokio::spawn(campaign::keep_time(core.clone())),
                tokio::spawn(campaign::attend(core.clone())),
            ];
            let returning = tokio::spawn(returning::run(core.clone(), held_at_start, floor));
            let tasks = Tasks { ending, returning };
            Ok(Self { core, proposer, tasks: Arc::new(StdMutex::new(Some(tasks))) })
        }
        .boxed()
    }

    /// Proposes a txn, and waits for the outcome until `deadline`. The txn is held back until the
    /// replica is ready.
    pub fn propose(
        &self,
        body: TxnBody,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Decided, ProposeError>> {
        async move {
            if !self.core.standing.proven(deadline).await {
                return Err(ProposeError::Unavailable);
            }
            self.proposer.propose(body, deadline).await
        }
        .boxed()
    }

    /// The key for the MACs on this replica's disk, once the key is known.
    pub fn disk_key(&self) -> Option<Arc<Key>> {
        self.core.mac.key()
    }

    /// Whether the disk had no log entry, no vote, no snapshot and no peer position at the start.
    pub fn was_blank(&self) -> bool {
        let Core { ending, snapshots, witness, .. } = &*self.core;
        ending.is_blank() && snapshots.index().is_none() && witness.is_empty()
    }

    /// Authenticates the disk, and returns the key of the log.
    ///
    /// `None` if the log, the snapshot or the rollback detector's file matches none of `keys`.
    /// During a key change, the three files may have different keys.
    pub fn wrote_disk(&self, keys: Vec<Key>) -> Option<Key> {
        let Core { ending, snapshots, witness, .. } = &*self.core;
        let is_own = keys.iter().any(|key| snapshots.is_under(key))
            && keys.iter().any(|key| witness.is_under(key));
        keys.into_iter().find(|key| is_own && ending.is_under(key))
    }

    /// Sets the MAC key for all later writes. A replica that starts sealed writes nothing before
    /// the first call. The log gets a new MAC with the next entry, or from [`Replica::write_mac`].
    ///
    /// # Errors
    /// If a disk write fails.
    pub fn set_disk_key(&self, key: Key) -> Result<(), FileError> {
        self.core.mac.set(key);
        self.core.snapshots.rename()?;
        self.core.witness.save_all()
    }

    /// Waits until the log has a durable MAC under the current key. Store a new key only
    /// afterwards, because a log without a MAC counts as forged.
    ///
    /// # Errors
    /// If a disk write fails, or the replica has stopped.
    pub async fn write_code(&self) -> io::Result<()> {
        self.core.coder.write_code().await
    }

    /// Stops Raft until the process restarts. [`Replica::status`] shows the reason.
    pub fn give_up(&self, reason: String) {
        returning::give_up(&self.core, reason);
    }

    /// Starts or suspends the participation in Raft. The replica of a sealed node does not vote,
    /// acknowledge or propose, but its state stays readable.
    pub fn take_part(&self, takes_part: bool) {
        self.core.standing.take_part(takes_part);
    }

    /// The progress of the startup checks. Proposals wait for [`Readiness::Ready`].
    pub fn standing(&self) -> Standing {
        self.core.standing.get()
    }

    /// Whether this node reached a leader with a majority within twice the longest election timeout, and has the state of a
    /// majority.
    pub fn has_quorum(&self) -> bool {
        self.core.quorum.has_quorum() && self.core.standing.is_proven()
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
                match self.core.ask_leader(ReadIndexRequest {}, timeout).await {
                    Ok(answer) => {
                        if let Some(read_index_response::Result::LogIndex(index)) = answer.result {
                            return Ok(index);
                        }
                    }
                    Err(Unanswered::Stopped) => return Err(Unavailable),
                    Err(error) => tracing::debug!(%error, "no read index yet"),
                }
                self.core.another_leader(RETRY_AFTER).await;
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
    pub fn passed_ms(&self) -> Option<u64> {
        let metrics = self.core.metrics();
        let configs = metrics.membership_config.get_joint_config();
        let (clock, now) = (&self.core.clock, Instant::now());
        let is_leader = metrics.state.is_leader();
        let passed = is_leader.then(|| clock.passed(self.core.own_id(), configs, now)).flatten();
        clock.steady(passed, now)
    }

    /// The local wall clock in milliseconds since 1970.
    pub fn own_clock_ms(&self) -> u64 {
        self.core.clock.own_ms()
    }

    /// The current status of this replica.
    pub fn status(&self) -> ReplicaStatus {
        ReplicaStatus::of(&self.core)
    }

    /// Digest over all records applied so far.
    pub fn state_digest(&self) -> [u8; 32] {
        self.core.applied.state_digest()
    }

    /// The digests at the most recent checkpoints, oldest first.
    pub fn checkpoints(&self) -> Vec<CheckpointNote> {
        self.core.applied.checkpoints()
    }

    /// The counters for the server's metrics.
    pub fn counters(&self) -> &Counters {
        &self.core.counters
    }

    /// Reads the chain entries `first..end` of the audit log, at most
    /// [`CHAIN_ENTRIES_PER_READ_MAX`](crate::CHAIN_ENTRIES_PER_READ_MAX). Verifies the entries from
    /// the disk against hashes in memory.
    pub fn steps(&self, first: u64, end: u64) -> Result<Vec<Step>, SegmentsError> {
        self.core.applied.steps(first, end).inspect_err(|error| returning::found(&self.core, error))
    }

    /// Forms the Raft group. Every initial member may make the call with the same `members`, and
    /// the group is formed once.
    pub fn initialize(
        &self,
        members: BTreeMap<RaftId, PeerNode>,
    ) -> BoxFuture<'_, Result<(), MembersError>> {
        async move {
            match self.core.raft.initialize(members).await {
                Ok(()) => Ok(()),
                Err(RaftError::Fatal(_)) => Err(MembersError::Unavailable),
                Err(error) => Err(MembersError::Refused(error.to_string())),
            }
        }
        .boxed()
    }

    /// Adds a learner, and waits until the learner has caught up, including the audit log.
    pub fn add_learner(
        &self,
        raft_id: RaftId,
        node: PeerNode,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<u64, MembersError>> {
        async move {
            use add_learner_response::Result;
            loop {
                let node = Node { name: node.name.clone(), peer: node.peer.clone() };
                let request = AddLearnerRequest { raft_id, node: Some(node) };
                match self.core.ask_leader(request, remaining(deadline)?).await {
                    Ok(answer) => match answer.result {
                        Some(Result::LogIndex(index)) => return Ok(index),
                        Some(Result::Refused(why)) => return Err(MembersError::Refused(why)),
                        Some(Result::NotLeader(_)) | None => {}
                    },
                    Err(Unanswered::Stopped) => return Err(MembersError::Unavailable),
                    Err(error) => tracing::debug!(%error, "no learner added yet"),
                }
                self.core.another_leader(RETRY_AFTER).await;
            }
        }
        .boxed()
    }

    /// Changes the voters, and writes the public records of `change` in Raft's own membership
    /// entry. Returns the index of the entry with the records. The leader refuses the change if a
    /// record in `guards` has changed.
    ///
    /// The request is not repeated if the leader fails midway. [`Replica::status`] then shows
    /// whether the change took effect.
    pub fn change_members<'a>(
        &'a self,
        voters: &'a [RaftId],
        change: MemberChange,
        guards: &'a BTreeMap<RecordId, Option<GuardDigest>>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<u64, MembersError>> {
        async move {
            use change_members_response::Result;
            let voters: BTreeSet<RaftId> = voters.iter().copied().collect();
            let guard = |(record, digest): (&RecordId, &Option<GuardDigest>)| Guard {
                record: record.to_bytes().to_vec(),
                digest: digest.map(|digest| digest.0.to_vec()).unwrap_or_default(),
                family: None,
            };
            let guards: Vec<Guard> = guards.iter().map(guard).collect();
            loop {
                let request = ChangeMembersRequest {
                    voters: voters.iter().copied().collect(),
                    change: Some(change.clone()),
                    guards: guards.clone(),
                };
                match self.core.ask_leader(request, remaining(deadline)?).await {
                    Ok(answer) => match answer.result {
                        Some(Result::LogIndex(index)) => return Ok(index),
                        Some(Result::Refused(_)) if answer.overtaken => {
                            return Err(MembersError::Overtaken);
                        }
                        Some(Result::Refused(why)) => return Err(MembersError::Refused(why)),
                        Some(Result::NotLeader(_)) | None => {}
                    },
                    Err(Unanswered::NoLeader) => {}
                    // The leader does not know yet that this node is open.
                    Err(Unanswered::Failed(status)) if status.code() == Code::PermissionDenied => {}
                    Err(Unanswered::Stopped) => return Err(MembersError::Unavailable),
                    Err(error) => return Err(MembersError::OutcomeUnknown(error.to_string())),
                }
                self.core.another_leader(RETRY_AFTER).await;
            }
        }
        .boxed()
    }

    /// Lets other nodes go first in elections, for example because this node is sealed or about to
    /// stop. The node still votes, and leads if no other node does.
    pub fn set_reluctant(&self, reluctant: bool) {
        self.core.reluctant.store(reluctant, Ordering::Relaxed);
    }

    /// Uses new connections to the other members for all later calls. Running calls continue.
    pub fn reconnect(&self) {
        self.core.peers.reconnect();
    }

    /// Transfers the leadership from this node to the voter `to`, and waits until another node
    /// leads.
    pub fn transfer_leader(&self, to: RaftId) -> BoxFuture<'_, Result<(), MembersError>> {
        async move {
            let metrics = self.core.metrics();
            if !metrics.state.is_leader() {
                return Err(MembersError::NotLeader(metrics.current_leader));
            }
            if to == self.core.own_id() {
                return Ok(());
            }
            if !metrics.membership_config.voter_ids().any(|id| id == to) {
                return Err(MembersError::Refused(format!("Raft id {to} is not a voter")));
            }
            let trigger = self.core.raft.trigger();
            trigger.transfer_leader(to).await.map_err(|_| MembersError::Unavailable)?;
            let patience = Duration::from_millis(2 * self.core.config.election_max_ms);
            let wait = self.core.raft.wait(Some(patience));
            let own = self.core.own_id();
            let gone = |metrics: &crate::core::RaftMetrics| {
                metrics.current_leader.is_some_and(|leader| leader != own)
            };
            wait.metrics(gone, "leadership moves").await.map(drop).map_err(|_| {
                MembersError::Refused(format!("Raft id {to} did not take over in time"))
            })
        }
        .boxed()
    }

    /// Forgets the recorded disk positions of the other nodes.
    pub fn forget_disks(&self) {
        self.core.witness.forget();
    }

    /// Waits until a majority of the voters has saved a commit index that covers all writes
    /// acknowledged before the call. A node saves a commit index only together with later entries,
    /// so two more entries are proposed.
    pub fn settle(&self, deadline: Instant) -> BoxFuture<'_, Result<(), Unavailable>> {
        async move {
            let mut left = 2;
            while left > 0 {
                remaining(deadline)?;
                match returning::propose_checkpoint(&self.core).await {
                    true => left -= 1,
                    false => self.core.another_leader(RETRY_AFTER).await,
                }
            }
            Ok(())
        }
        .boxed()
    }

    /// Waits until Raft stops, after [`Replica::shutdown`] or a fatal error. Returns the reason.
    pub async fn stopped(&self) -> String {
        self.core.until_stopped().await;
        self.status().stopped.unwrap_or_else(|| "Raft has stopped".to_owned())
    }

    /// Starts a snapshot in the background, regardless of the log's length.
    pub fn trigger_snapshot(&self) -> BoxFuture<'_, Result<(), Unavailable>> {
        async move { self.core.raft.trigger().snapshot().await.map_err(|_| Unavailable) }.boxed()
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
        self.core.applied.stop_proposer();
        if let Err(error) = self.core.raft.shutdown().await {
            tracing::error!(%error, "Raft did not stop cleanly");
        }
        let tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(Tasks { ending, returning }) = tasks {
            returning.abort();
            for task in ending.into_iter().chain([returning]) {
                // A panic of the task was reported already.
                let _ = task.await;
            }
        }
        if let Err(error) = self.core.witness.save() {
            tracing::warn!(%error, "cannot save the rollback detector's file: check this node's disk");
        }
        if let Err(error) = self.core.applied.segments().sync() {
            tracing::error!(%error, "cannot sync the audit log; the next start restores the missing entries");
        }
        }.boxed()
    }
}

type Opened = (Arc<Applied>, Arc<SnapshotStore>, LogStore);

fn open(
    config: &ReplicaConfig,
    mac: &Arc<DiskMac>,
    notices: mpsc::UnboundedSender<crate::applied::Notice>,
    clock: Arc<ClusterClock>,
    counters: Arc<Counters>,
) -> Result<Opened, StartError> {
    let owner = Owner { domain: config.domain_id, raft_id: config.raft_id };
    let log = LogStore::open_with(&config.log_dir(), owner, mac.clone())?;
    let (snapshots, restored) = SnapshotStore::open(config, mac.clone())?;
    let restored = restored.unwrap_or_else(|| Restored::nothing(config));
    let applied = Applied::open(config, restored, notices, clock, counters)?;
    applied.fill(snapshots.records()?.map(|record| record.map_err(Into::into)))?;
    Ok((Arc::new(applied), Arc::new(snapshots), log))
}

fn remaining(deadline: Instant) -> Result<Duration, Unavailable> {
    let remaining = deadline.saturating_duration_since(Instant::now());
    if remaining.is_zero() { Err(Unavailable) } else { Ok(remaining) }
}

/// Why a replica did not start.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum StartError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("data directory: {0}")]
    File(#[from] FileError),
    #[error(transparent)]
    Log(#[from] crate::log::OpenError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The audit log or the blob index cannot be opened.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error("Raft did not start: {0}")]
    Raft(String),
}

/// No leader responded before the deadline, or this replica has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no leader answered in time, or this node is stopping")]
pub struct Unavailable;

/// Why a membership change or a leadership transfer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum MembersError {
    #[error("{0}")]
    Refused(String),
    /// A guarded record has changed. The request had no effect.
    #[error("a record has changed since the membership change was planned; try again")]
    Overtaken,
    #[error("this node is not the leader")]
    NotLeader(Option<RaftId>),
    /// The change may have taken effect, or may take effect later.
    #[error("the outcome of the membership change is not known ({0}); check `conclave status`")]
    OutcomeUnknown(String),
    #[error("no leader answered in time, or this node is stopping; nothing was changed")]
    Unavailable,
}

impl From<Unavailable> for MembersError {
    fn from(_: Unavailable) -> Self {
        MembersError::Unavailable
    }
}
