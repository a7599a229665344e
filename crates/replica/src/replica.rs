//! One domain's replica on this node: what the server holds and calls.
//!
//! Methods that reach openraft return boxed futures. The body of an `async fn` is compiled again in every
//! crate that awaits the function, and with the body most of openraft.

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

/// Between two tries to reach a leader, unless there is another one sooner.
const RETRY_AFTER: Duration = Duration::from_millis(25);
/// A leader confirms that it leads within this, or is asked again.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);

/// A running replica. Clones are handles of the same one.
#[derive(Clone)]
pub struct Replica {
    core: Arc<Core>,
    proposer: Proposer,
    tasks: Arc<StdMutex<Option<Tasks>>>,
}

struct Tasks {
    /// These end when Raft does.
    ending: Vec<JoinHandle<()>>,
    /// Waits for others, and holds nothing that must be put in order.
    returning: JoinHandle<()>,
}

impl Replica {
    /// Opens what is on disk and starts taking part. The applied state is rebuilt from the last
    /// snapshot and the log, so a long log takes its time.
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

    /// Proposes a txn and waits for its outcome, or until `deadline`. A replica that has yet to prove
    /// itself after its start proposes nothing.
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

    /// The key of the message authentication codes on this replica's disk, once it is known.
    pub fn disk_key(&self) -> Option<Arc<Key>> {
        self.core.mac.key()
    }

    /// Whether this replica's disk held neither a log entry, nor a vote, nor a snapshot at the start, and says nothing of other
    /// disks.
    pub fn was_blank(&self) -> bool {
        let Core { ending, snapshots, witness, .. } = &*self.core;
        ending.is_blank() && snapshots.index().is_none() && witness.is_empty()
    }

    /// The one of `keys` under which the log was written. None: somebody else wrote the log, the snapshot, or what this
    /// replica saw of the others. While the key changes, these are under different keys.
    pub fn wrote_disk(&self, keys: Vec<Key>) -> Option<Key> {
        let Core { ending, snapshots, witness, .. } = &*self.core;
        let is_own = keys.iter().any(|key| snapshots.is_under(key))
            && keys.iter().any(|key| witness.is_under(key));
        keys.into_iter().find(|key| is_own && ending.is_under(key))
    }

    /// Says under which key the disk is written from now on. Before the first call, a replica that started silent writes
    /// nothing. The log has its next code with the next entry, or after [`Replica::write_code`].
    ///
    /// # Errors
    /// If the disk refuses.
    pub fn set_disk_key(&self, key: Key) -> Result<(), FileError> {
        self.core.mac.set(key);
        self.core.snapshots.rename()?;
        self.core.witness.save_all()
    }

    /// Ends when the log has a code under the present key. Keep a key only then: a log without a code is somebody
    /// else's.
    ///
    /// # Errors
    /// If the disk refuses, or the replica has stopped.
    pub async fn write_code(&self) -> io::Result<()> {
        self.core.coder.write_code().await
    }

    /// Stops taking part for good, for a reason that `status` shows.
    pub fn give_up(&self, reason: String) {
        returning::give_up(&self.core, reason);
    }

    /// Makes this replica take part in Raft, or silences it: the replica of a sealed node neither votes nor
    /// acknowledges, and proposes nothing. What is on its disk can be read all the same.
    pub fn take_part(&self, takes_part: bool) {
        self.core.standing.take_part(takes_part);
    }

    /// How far this replica has got since its start. Until it is [`Standing::Proven`], what is
    /// proposed waits.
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

    /// A log index such that whoever has applied it sees everything that was acknowledged before
    /// this call.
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

    /// The applied index, as it advances.
    pub fn applied_watch(&self) -> watch::Receiver<u64> {
        self.core.applied.watch()
    }

    /// One consistent reading of applied state; see [`AppliedView`] for how long to hold it.
    pub fn view(&self) -> AppliedView<'_> {
        self.core.applied.view()
    }

    /// Cluster time as known here, milliseconds since 1970; `None` before the first stamp.
    pub fn now_ms(&self) -> Option<u64> {
        self.core.clock.now_ms()
    }

    /// The latest time that a majority of the voters say their own clocks have passed, at every call for the
    /// last seconds, milliseconds since 1970. Only the leader hears them: `None` elsewhere, and while too few
    /// were heard lately. For whoever calls it again and again.
    pub fn passed_ms(&self) -> Option<u64> {
        let metrics = self.core.metrics();
        let configs = metrics.membership_config.get_joint_config();
        let (clock, now) = (&self.core.clock, Instant::now());
        let is_leader = metrics.state.is_leader();
        let passed = is_leader.then(|| clock.passed(self.core.own_id(), configs, now)).flatten();
        clock.steady(passed, now)
    }

    /// This node's own wall clock, milliseconds since 1970.
    pub fn own_clock_ms(&self) -> u64 {
        self.core.clock.own_ms()
    }

    /// What this replica says about itself.
    pub fn status(&self) -> ReplicaStatus {
        ReplicaStatus::of(&self.core)
    }

    /// Digest over all records applied so far.
    pub fn state_digest(&self) -> [u8; 32] {
        self.core.applied.state_digest()
    }

    /// What this replica noted at the last checkpoint entries, oldest first.
    pub fn checkpoints(&self) -> Vec<CheckpointNote> {
        self.core.applied.checkpoints()
    }

    /// What it counts.
    pub fn counters(&self) -> &Counters {
        &self.core.counters
    }

    /// Audit steps from `first` up to but not including `end`, at most
    /// [`STEPS_PER_READ_MAX`](crate::STEPS_PER_READ_MAX). Reads the disk, and verifies the steps against hashes in memory.
    pub fn steps(&self, first: u64, end: u64) -> Result<Vec<Step>, SegmentsError> {
        self.core.applied.steps(first, end).inspect_err(|error| returning::found(&self.core, error))
    }

    /// Forms the Raft group. Every founder may call it, with the same members; it counts once.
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

    /// Makes a node a learner and waits until it has caught up, audit history included.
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

    /// Changes the voters and, in Raft's own log entry, the public records in `change`.
    /// `guards` are the records that the change was planned on: the leader refuses it if one of them
    /// is another by now. Gives back the index of the entry that holds the records.
    ///
    /// Asked once: if the leader is lost midway, whether the change took effect is for
    /// [`Replica::status`] to say.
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

    /// Whether others had better lead, since this node is sealed, say, or about to stop. It goes on
    /// voting, and leads if nobody else does.
    pub fn set_reluctant(&self, reluctant: bool) {
        self.core.reluctant.store(reluctant, Ordering::Relaxed);
    }

    /// Makes new connections to the other members for all further calls; calls that are under way go on.
    pub fn reconnect(&self) {
        self.core.peers.reconnect();
    }

    /// Hands leadership to another voter, if this node has it, and waits until it is gone.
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
                return Err(MembersError::Refused(format!("Raft id {to} does not vote")));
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

    /// Forgets how far the disks of the other nodes have come.
    pub fn forget_disks(&self) {
        self.core.witness.forget();
    }

    /// Waits until a majority of the voters knows durably that everything acknowledged before this call is committed.
    /// A node writes this news to its disk with the entries that follow the news, so two more entries are proposed.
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

    /// Ends when Raft has stopped, by [`Replica::shutdown`] or because this node must not go on, and
    /// says why.
    pub async fn stopped(&self) -> String {
        self.core.until_stopped().await;
        self.status().stopped.unwrap_or_else(|| "Raft has stopped".to_owned())
    }

    /// Takes a snapshot now, whatever the log's length; done in the background.
    pub fn trigger_snapshot(&self) -> BoxFuture<'_, Result<(), Unavailable>> {
        async move { self.core.raft.trigger().snapshot().await.map_err(|_| Unavailable) }.boxed()
    }

    /// Lets go of the log's entries up to `upto` now, as far as the snapshot on disk stands for them,
    /// rather than keep some for followers that are a little behind; done in the background.
    pub fn purge_log(&self, upto: u64) -> BoxFuture<'_, Result<(), Unavailable>> {
        async move { self.core.raft.trigger().purge_log(upto).await.map_err(|_| Unavailable) }
            .boxed()
    }

    /// The service that other members call, for the peer listener. Whoever calls it must have been
    /// found to be a member already.
    pub fn services(&self) -> ReplicationServer<ReplicationService> {
        ReplicationService::server(self.core.clone())
    }

    /// Stops taking part. What waits is told; nothing acknowledged is lost by it, or without it.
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
                // A task that panicked was reported when it did.
                let _ = task.await;
            }
        }
        if let Err(error) = self.core.witness.save() {
            tracing::warn!(%error, "what was seen of the other disks could not be written");
        }
        if let Err(error) = self.core.applied.segments().sync() {
            tracing::error!(%error, "the audit history was not flushed; the next start rewrites it");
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
pub enum StartError {
    /// The configuration.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data folder.
    #[error("data folder: {0}")]
    File(#[from] FileError),
    /// The Raft log.
    #[error(transparent)]
    Log(#[from] crate::log::OpenError),
    /// The snapshot.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The audit history or the index.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// openraft, reading back what is on the disk.
    #[error("Raft did not start: {0}")]
    Raft(String),
}

/// Nobody who could answer was reached before the deadline, or this replica has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no leader answered in time, or this node is stopping")]
pub struct Unavailable;

/// Why the members were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembersError {
    /// Something stands against it.
    #[error("{0}")]
    Refused(String),
    /// A record that it was planned on has changed; nothing else has.
    #[error("a record has changed since this was planned; plan again")]
    Overtaken,
    /// Only the leader can do this.
    #[error("this node is not the leader")]
    NotLeader(Option<RaftId>),
    /// It may have happened or may yet; look at the status.
    #[error("whether the members were changed is not known ({0}); look at the status")]
    OutcomeUnknown(String),
    /// No leader in time.
    #[error("no leader answered in time, or this node is stopping; nothing was changed")]
    Unavailable,
}

impl From<Unavailable> for MembersError {
    fn from(_: Unavailable) -> Self {
        MembersError::Unavailable
    }
}
