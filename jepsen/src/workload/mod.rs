//! The clients, which call random operations and record the history.

mod aws;
mod mix;
mod object;
mod operator;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use conclave_client::Client;
use fastrand::Rng;
use parking_lot::Mutex;
use tokio::sync::{Notify, RwLock, RwLockWriteGuard};
use tokio::task::JoinSet;

use self::aws::AwsClient;
pub(crate) use self::aws::dial;
pub(crate) use self::mix::Workload;
use self::object::{Object, turn_off_deletion_protection};
pub(crate) use self::operator::Procedure;
use crate::cluster::key_store::{STORES, stall_once};
use crate::cluster::{ADMIN, Cluster, pinned};
use crate::history::{Call, Outcome, now_ns, request_id};
use crate::model::Op;
use crate::system::{block_on, retry};

/// The search for a linearization is exponential in the number of clients.
const CLIENTS: usize = 10;
/// The first clients retry at all nodes. Each other client stays at one node, even if the node is cut off.
const ROAMING_CLIENTS: usize = 3;
const OBJECTS: usize = 24;
/// All clients compete for this many objects, and move on by one object after [`CALLS_PER_STEP`] calls.
const HOT_OBJECTS: usize = 3;
const CALLS_PER_STEP: u64 = 200;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(50);
/// Calls begin only in the first [`BURST_NS`] of each period, so that runs can share a machine. All clients have the
/// same periods, because calls that are spread evenly would rarely race.
const PERIOD_NS: u64 = 200_000_000;
const BURST_NS: u64 = 50_000_000;

/// The running clients.
pub(crate) struct Clients {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    objects: Vec<Object>,
    next_number: AtomicU64,
    answered: AtomicU64,
    is_stopping: AtomicBool,
    /// Each client holds a read lock during a call, so the write lock pauses them all.
    calling: RwLock<()>,
    history: Mutex<Vec<Call>>,
    /// The object of the last acknowledged change, and an operation that must see the change.
    last_change: Mutex<Option<(usize, Op)>>,
    changed: Notify,
}

impl Clients {
    pub(crate) fn start(cluster: &Cluster, workload: Workload, rng: &mut Rng) -> Result<Self> {
        let admin = cluster.client(ADMIN)?;
        block_on(turn_off_deletion_protection(&admin))?;
        let stores = match workload {
            Workload::KeyStores => STORES.map(Some).into(),
            _ => vec![None; OBJECTS],
        };
        let create = |(number, store)| block_on(Object::create(cluster, &admin, number, store));
        let objects = stores.into_iter().enumerate().map(create);
        let shared =
            Arc::new(Shared { objects: objects.collect::<Result<_>>()?, ..Shared::default() });
        let mut tasks = JoinSet::new();
        for id in 0..CLIENTS {
            let node = (id >= ROAMING_CLIENTS).then_some(id % cluster.nodes.len());
            let tls = cluster.tls(ADMIN)?;
            let aws = node.filter(|_| id % 2 == 0);
            let aws = aws.map(|node| AwsClient::new(tls, cluster.nodes[node].api, CALL_TIMEOUT));
            let worker = Worker { aws, ..Worker::new(cluster, id, node, &shared)? };
            tasks.spawn(worker.run(workload, rng.fork()));
        }
        for node in 0..cluster.nodes.len() {
            tasks.spawn(Worker::new(cluster, CLIENTS + 1 + node, Some(node), &shared)?.witness());
        }
        let devices: Vec<_> = cluster.nodes.iter().filter_map(|node| node.device.clone()).collect();
        if !devices.is_empty() {
            let shared = shared.clone();
            tasks.spawn_blocking(move || {
                while !shared.is_stopping.load(Relaxed) {
                    stall_once(&devices).expect("the tokens outlive the clients");
                }
            });
        }
        Ok(Self { shared, tasks })
    }

    /// Waits until the cluster has answered another [`CALLS_PER_STEP`] calls.
    pub(crate) fn wait_for_progress(&self) -> Result<()> {
        let goal = self.shared.answered.load(Relaxed) + CALLS_PER_STEP;
        retry(|| {
            ensure!(self.shared.answered.load(Relaxed) >= goal, "the clients get no responses");
            Ok(())
        })
    }

    /// Waits for the open calls, and starts no new calls until the guard is dropped.
    pub(crate) fn pause(&self) -> RwLockWriteGuard<'_, ()> {
        block_on(self.shared.calling.write())
    }

    /// Commits one write through each member.
    pub(crate) fn write_at_each_member(&self, cluster: &Cluster) -> Result<()> {
        for node in 0..cluster.members {
            let mut worker = Worker::new(cluster, CLIENTS, Some(node), &self.shared)?;
            let write = Op::Write { key: 0, value: self.shared.next_number.load(Relaxed) };
            retry(|| block_on(worker.call(node % self.shared.objects.len(), write, None)))
                .with_context(|| format!("{} commits nothing", cluster.nodes[node].name))?;
        }
        Ok(())
    }

    /// Waits for the open calls, and starts no new calls.
    pub(crate) fn stop(&mut self) {
        self.shared.is_stopping.store(true, Relaxed);
        block_on(std::mem::take(&mut self.tasks).join_all());
    }

    /// Reads all objects at every member, so that the judges see each lost write.
    pub(crate) fn read_back(&self, cluster: &Cluster) -> Result<()> {
        for node in (0..cluster.members).map(Some) {
            let mut worker = Worker::new(cluster, CLIENTS, node, &self.shared)?;
            for object in 0..self.shared.objects.len() {
                for op in [Op::Read { key: 0 }, Op::Read { key: 1 }, Op::List, Op::Encrypt] {
                    retry(|| block_on(worker.call(object, op, None)))?;
                }
            }
        }
        Ok(())
    }

    pub(crate) fn into_history(self) -> Vec<Call> {
        std::mem::take(&mut self.shared.history.lock())
    }
}

struct Worker {
    id: usize,
    /// The only node that the client calls. `None`: the client retries at all nodes.
    node: Option<usize>,
    admin: Client,
    /// For each object, a client with the certificate of the object's principal.
    users: Vec<Client>,
    aws: Option<AwsClient>,
    shared: Arc<Shared>,
}

impl Worker {
    /// A client of one node sits beside the node. With a topology, the roaming clients sit in one region each.
    fn new(
        cluster: &Cluster,
        id: usize,
        node: Option<usize>,
        shared: &Arc<Shared>,
    ) -> Result<Self> {
        let region = cluster.topology.filter(|_| node.is_none()).map(|it| id % it.regions());
        let connect = |principal: &str| match region {
            Some(region) => cluster.client_in(principal, region, 0),
            None => cluster.client(principal),
        };
        let user = |object: &Object| match region {
            Some(_) => connect(&object.principal),
            None => Ok(object.user.clone()),
        };
        let users = shared.objects.iter().map(user).collect::<Result<_>>()?;
        Ok(Self { id, node, admin: connect(ADMIN)?, users, aws: None, shared: shared.clone() })
    }

    async fn run(mut self, workload: Workload, mut rng: Rng) {
        let shared = self.shared.clone();
        while !self.shared.is_stopping.load(Relaxed) {
            let phase_ns = now_ns().unsigned_abs() % PERIOD_NS;
            if phase_ns >= BURST_NS {
                tokio::time::sleep(Duration::from_nanos(PERIOD_NS - phase_ns)).await;
            }
            let _calling = shared.calling.read().await;
            let step = (self.shared.answered.load(Relaxed) / CALLS_PER_STEP) as usize;
            let object = (step + rng.usize(..HOT_OBJECTS)) % shared.objects.len();
            let op = workload.draw(&mut rng);
            let decryption = match op == Op::Encrypt && rng.bool() {
                true => {
                    rng.fork().choice(self.shared.objects[object].ciphertexts().iter()).cloned()
                }
                false => None,
            };
            let (decrypt, ciphertext) = decryption.unzip();
            if self.call(object, decrypt.unwrap_or(op), ciphertext).await.is_err() {
                tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
            } else if let Some(observation) = observation_of(op) {
                *shared.last_change.lock() = Some((object, observation));
                shared.changed.notify_waiters();
            }
        }
    }

    /// Looks for a change as soon as another client has its acknowledgement. A follower lags for so short a time that
    /// random calls would rarely meet its old records.
    async fn witness(mut self) {
        let shared = self.shared.clone();
        while !shared.is_stopping.load(Relaxed) {
            let period = Duration::from_nanos(PERIOD_NS);
            if tokio::time::timeout(period, shared.changed.notified()).await.is_err() {
                continue;
            }
            let _calling = shared.calling.read().await;
            let change = *shared.last_change.lock();
            if let Some((object, op)) = change {
                // The history has the outcome.
                let _ = self.call(object, op, None).await;
            }
        }
    }

    /// Calls an operation and records the call. Fails if the cluster gave no decision.
    async fn call(&mut self, object: usize, op: Op, ciphertext: Option<Vec<u8>>) -> Result<()> {
        let number = self.shared.next_number.fetch_add(1, Relaxed);
        let payload = ciphertext.unwrap_or_else(|| number.to_be_bytes().to_vec());
        let began_ns = now_ns();
        let outcome = self.send(object, op, payload, &request_id(number)).await;
        let result = match &outcome {
            Outcome::Ok(..) => Ok(()),
            Outcome::Fail(error) | Outcome::Unknown(error) => {
                Err(anyhow::anyhow!("{op:?}: {error}"))
            }
        };
        self.shared.answered.fetch_add(result.is_ok().into(), Relaxed);
        let call =
            Call { number, client: self.id, object, op, began_ns, ended_ns: now_ns(), outcome };
        self.shared.history.lock().push(call);
        result
    }

    async fn send(&mut self, object: usize, op: Op, payload: Vec<u8>, request_id: &str) -> Outcome {
        let client = if op == Op::Encrypt { &self.users[object] } else { &self.admin };
        let object = &self.shared.objects[object];
        if let Some(aws) = &mut self.aws
            && let Some(outcome) = aws.call(object, op, &payload, request_id).await
        {
            return outcome;
        }
        let request_id = request_id.parse().expect("a UUID is a valid request id");
        let client = client.with_request_id(request_id).with_timeout(CALL_TIMEOUT);
        object
            .call(&self.node.map(|node| pinned(&client, node)).unwrap_or(client), op, payload)
            .await
    }
}

/// The operation whose result depends most on a moved alias, or on a right that was taken away.
fn observation_of(change: Op) -> Option<Op> {
    match change {
        Op::MoveAlias { .. } => Some(Op::List),
        Op::SetEnabled { enabled: false, .. }
        | Op::SetAccess { allowed: false }
        | Op::SetConnected { connected: false } => Some(Op::Encrypt),
        _ => None,
    }
}
