//! One life of a node: openraft, the real proposer, and the real decisions of the KMS.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use conclave_kms::{
    Cache, Caller, DomainInfo, Refusal, Request, RequestContext, Response, decide_blocking, replay,
};
use conclave_proto::peer::{Applied, propose_request};
use conclave_proto::store::{self, command};
use conclave_replica::batcher::{BATCH_TIMEOUT, Batcher};
use conclave_replica::types::{Command, PeerNode, Vote};
use conclave_replica::{HEARTBEAT_MS, ReplicaConfig, TxnOutcome};
use conclave_seal::DomainId;
use conclave_store::{FEATURE_LEVEL, MemoryStore, Revision, TxnBody, View};
use futures::channel::oneshot;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use prost::Message;
use tokio::sync::Notify;

use super::disk::{Disk, Log, Snapshot, SnapshotData};
use super::executor::{Host, Shared, now, rng, sleep_ms, spawn, timeout};
use super::keys::{Keys, entropy};
use super::machine::{FirstApplied, Machine};
use super::network::Network;
use super::runtime::{Types, instant};

/// Unix time at the start of each simulation, in milliseconds.
pub(super) const START_MS: u64 = 1_800_000_000_000;
pub(super) const RPC_TIMEOUT: Duration = Duration::from_secs(1);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(8);

/// The surroundings of all processes.
pub(super) struct World {
    pub(super) domain: DomainInfo,
    /// The records before the first log entry.
    pub(super) initial_store: MemoryStore,
    pub(super) network: Network<Arc<Process>>,
    pub(super) agreed: Shared<FirstApplied>,
}

pub(super) struct Process {
    pub(super) peer: Peer,
    pub(super) raft: openraft::Raft<Types, Machine>,
    pub(super) machine: Machine,
    pub(super) clock_skew_ms: Shared<i64>,
    cache: Cache,
    proposer: Notify,
}

impl Process {
    /// Starts from the disk. The calling task must run on `host`.
    pub(super) async fn start(world: Arc<World>, host: Host, disk: Shared<Disk>) -> Arc<Self> {
        let domain = *world.initial_store.state().domain_id();
        let machine = Machine {
            store: Shared::new(world.initial_store.clone()),
            batcher: Shared::new(Batcher::new(host, rng().u128(..).to_be_bytes(), instant())),
            meta: Shared::default(),
            disk: disk.clone(),
            agreed: world.agreed.clone(),
        };
        let keys = Shared::new(Keys::load(DomainId(domain), host, disk.clone()));
        let peer = Peer { world, host, keys };
        let mut config = ReplicaConfig::new("", "simulation", domain, host, "");
        config.snapshot_every = rng().u64(8..80);
        let config = config.raft_config().expect("the defaults are valid");
        let config = Arc::new(openraft::Config { enable_elect: true, ..config });
        let raft =
            openraft::Raft::new(host, config, peer.clone(), Log::open(disk), machine.clone());
        let raft = raft.await.expect("Raft starts after each crash");
        let (clock_skew_ms, cache, proposer) = Default::default();
        let process = Arc::new(Self { peer, raft, machine, clock_skew_ms, cache, proposer });
        spawn(process.clone().send_heartbeats());
        spawn(process.clone().send_proposals());
        process.peer.world.network.processes.with(|it| it.insert(host, process.clone()));
        process
    }

    /// Decides a request, commits the decision, and decides again after a conflict. `None`: the outcome is unknown.
    pub(super) async fn execute(
        &self,
        caller: &Caller,
        request: &Request,
    ) -> Option<(Revision, Result<Response, Refusal>)> {
        if request.needs_read_index() {
            let barrier = self.call_leader(command::Op::Batch(Default::default())).await?;
            self.wait_applied(barrier.log_index).await;
        }
        loop {
            let plan = self.with_ctx(caller, |ctx| decide_blocking(ctx, request))?;
            let plan = plan.expect("the records are readable");
            match self.propose(plan.body).await? {
                TxnOutcome::Committed(revision) => return Some((revision, plan.reply)),
                TxnOutcome::Conflict { log_index, .. } => self.wait_applied(log_index.0).await,
                TxnOutcome::AlreadyApplied { revision, response } => {
                    self.wait_applied(revision.log_index.0).await;
                    let repeated = plan.reply.as_ref().err();
                    let reply =
                        self.with_ctx(caller, |ctx| replay(ctx, request, &response, repeated))?;
                    return Some((revision, reply.expect("the first response is readable")));
                }
            }
        }
    }

    pub(super) async fn wait_applied(&self, index: u64) {
        let mut metrics = self.raft.data_metrics();
        while self.machine.store.with(|it| it.applied().0) < index {
            metrics.changed().await.expect("Raft runs until the crash");
        }
    }

    pub(super) fn with_state<T>(&self, access: impl FnOnce(&mut Keys, &MemoryStore) -> T) -> T {
        self.machine.store.with(|store| self.peer.keys.with(|keys| access(keys, store)))
    }

    pub(super) fn leader(&self) -> Option<Host> {
        self.raft.server_metrics().borrow_watched().current_leader
    }

    fn with_ctx<T>(
        &self,
        caller: &Caller,
        decide: impl FnOnce(&mut RequestContext) -> T,
    ) -> Option<T> {
        self.with_state(|keys, store| {
            Some(decide(&mut RequestContext {
                view: store,
                keyring: keys.keyring(store)?,
                cache: &self.cache,
                entropy: &mut entropy(),
                now_ms: store.state().time().0,
                node: &format!("n{}", self.peer.host),
                region: "",
                member_region: None,
                domain: &self.peer.world.domain,
                keys_max: u32::MAX,
                caller,
            }))
        })
    }

    async fn propose(&self, body: TxnBody) -> Option<TxnOutcome> {
        let (ticket, result) = oneshot::channel();
        self.machine.batcher.with(|it| it.submit(body, instant() + COMMIT_TIMEOUT, ticket));
        self.proposer.notify_one();
        result.await.ok()?.ok()
    }

    async fn send_proposals(self: Arc<Self>) {
        let Machine { batcher, store, .. } = &self.machine;
        let applied = || store.with(|it| (it.applied().0, it.state().head().hash));
        loop {
            while let Some((op, proposal)) = batcher.with(|it| it.next_proposal(instant(), applied))
            {
                let op = match op {
                    propose_request::Op::Batch(it) => command::Op::Batch(it),
                    propose_request::Op::RegisterSession(it) => command::Op::RegisterSession(it),
                    propose_request::Op::Checkpoint(it) => command::Op::Checkpoint(it),
                };
                let process = self.clone();
                spawn(async move {
                    let response = process.call_leader(op).await;
                    process.machine.batcher.with(|it| it.finish(proposal, response, instant()));
                    process.proposer.notify_one();
                });
            }
            let due_at = batcher.with(|it| {
                it.expire(instant());
                it.take_results().for_each(|(ticket, result)| drop(ticket.send(result)));
                it.due_at()
            });
            let pause = due_at.map_or(Duration::from_millis(100), |at| at - instant());
            timeout(pause, self.proposer.notified()).await;
        }
    }

    async fn call_leader(&self, op: command::Op) -> Option<Applied> {
        let append = |leader: Arc<Self>| async move {
            let skew_ms = leader.clock_skew_ms.with(|it| *it);
            let time_ms = (START_MS + now().as_millis() as u64).saturating_add_signed(skew_ms);
            let command = store::Command { feature_level: FEATURE_LEVEL, time_ms, op: Some(op) };
            let command = Command::from_bytes(command.encode_to_vec().into());
            Some(leader.raft.client_write(command).await.ok()?.data)
        };
        self.peer.call_open(self.leader()?, BATCH_TIMEOUT, append).await
    }

    async fn send_heartbeats(self: Arc<Self>) {
        loop {
            self.raft.metrics().borrow_watched().running_state.as_ref().expect("Raft runs");
            if self.leader() == Some(self.peer.host) {
                self.raft.trigger().heartbeat().await.expect("Raft runs");
            }
            sleep_ms(HEARTBEAT_MS).await;
        }
    }
}

/// A process as a caller of other processes.
#[derive(Clone)]
pub(super) struct Peer {
    pub(super) world: Arc<World>,
    pub(super) host: Host,
    pub(super) keys: Shared<Keys>,
}

impl Peer {
    /// A call that needs a common root key, as all calls of Raft do.
    pub(super) async fn call_open<T, F>(
        &self,
        to: Host,
        limit: Duration,
        handler: impl FnOnce(Arc<Process>) -> F + Send + 'static,
    ) -> Option<T>
    where
        F: Future<Output = Option<T>> + Send + 'static,
        T: Send + 'static,
    {
        let own: Vec<_> =
            self.keys.with(|it| it.roots.newest_first().map(|(epoch, _)| epoch).collect());
        let checked = |process: Arc<Process>| async move {
            process.peer.keys.with(|it| own.into_iter().find(|epoch| it.roots.contains(*epoch)))?;
            handler(process).await
        };
        self.world.network.call((self.host, to), limit, checked).await
    }
}

impl RaftNetworkFactory<Types> for Peer {
    type Network = RaftClient;

    async fn new_client(&mut self, to: Host, _: &PeerNode) -> RaftClient {
        RaftClient { from: self.clone(), to }
    }
}

pub(super) struct RaftClient {
    from: Peer,
    to: Host,
}

impl RaftClient {
    async fn call<T, F>(
        &self,
        handler: impl FnOnce(Arc<Process>) -> F + Send + 'static,
    ) -> Result<T, Unreachable<Types>>
    where
        F: Future<Output = Option<T>> + Send + 'static,
        T: Send + 'static,
    {
        let response = self.from.call_open(self.to, RPC_TIMEOUT, handler).await;
        response.ok_or_else(|| Unreachable::new(&io::Error::from(io::ErrorKind::TimedOut)))
    }
}

type RpcResult<T> = Result<T, RPCError<Types>>;

impl RaftNetworkV2<Types> for RaftClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<AppendResult<Types>> {
        Ok(self.call(|it| async move { it.raft.append_entries(rpc).await.ok() }).await?)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        Ok(self.call(|it| async move { it.raft.vote(rpc).await.ok() }).await?)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        Ok(self.call(|it| async move { it.raft.pre_vote(rpc).await.ok() }).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Ok(self
            .call(move |it| async move { it.raft.install_full_snapshot(vote, snapshot).await.ok() })
            .await?)
    }
}
