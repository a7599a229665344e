//! A cluster in one process: real replicas over real files, and real gRPC over loopback sockets
//! whose links can be cut one by one.

pub mod disk;
pub mod links;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_crypto::{Entropy, SystemEntropy};
use conclave_proto::audit::{ChainEntry, EncryptedEntry};
use conclave_replica::{
    AuditLogError, PeerNode, ProposeError, Replica, ReplicaConfig, SNAPSHOT_EVERY, TxnOutcome,
};
use conclave_store::{
    FEATURE_LEVEL, Kind, RecordId, RecordUse, Revision, TxnBody, Write, feature_level,
};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use self::disk::{Disk, Syncs};
use self::links::Links;

pub const DOMAIN: [u8; 16] = [0xd0; 16];
/// Generous: the machine may be busy with other things.
pub const TIMEOUT: Duration = Duration::from_secs(60);

pub type Tweak = fn(&mut ReplicaConfig);

pub struct Node {
    pub replica: Replica,
    stop: Option<oneshot::Sender<()>>,
    server: JoinHandle<()>,
}

pub struct Cluster {
    dir: tempfile::TempDir,
    pub links: Arc<Links>,
    pub disks: BTreeMap<u64, Arc<Disk>>,
    pub nodes: BTreeMap<u64, Node>,
    host: Ipv4Addr,
    ports: BTreeMap<u64, TcpSocket>,
    /// Applies to each later start of a node.
    pub tweak: Tweak,
    /// The entries between two snapshots, unless `tweak` sets them.
    pub snapshot_every: u64,
}

impl Cluster {
    /// Nodes 1 to `count`, all of them voters, with a leader. As in every new domain, the first txn
    /// raises the feature level to the newest. Its audit entry has the number 0.
    pub async fn initialized(count: u64, tweak: Tweak) -> Cluster {
        Cluster::at_level(FEATURE_LEVEL, count, tweak).await
    }

    /// Like [`Self::initialized`], for the tests of gates.
    pub async fn at_level(level: u32, count: u64, tweak: Tweak) -> Cluster {
        let mut cluster = Cluster::empty(tweak);
        for id in 1..=count {
            cluster.start(id).await;
        }
        let members = (1..=count).map(|id| (id, cluster.peer(id))).collect();
        cluster.node(1).initialize(members).await.unwrap();
        raise_level(cluster.node(cluster.leader().await), level).await;
        cluster.converge().await;
        cluster
    }

    pub fn empty(tweak: Tweak) -> Cluster {
        Cluster::empty_in(Path::new(env!("CARGO_TARGET_TMPDIR")), tweak)
    }

    /// A cluster without nodes, whose files are below `parent`.
    pub fn empty_in(parent: &Path, tweak: Tweak) -> Cluster {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
        let dir = tempfile::tempdir_in(parent).unwrap();
        let (links, disks, nodes, ports) = Default::default();
        let host = random_loopback_address();
        Cluster { dir, links, disks, nodes, host, ports, tweak, snapshot_every: SNAPSHOT_EVERY }
    }

    pub fn data_dir(&self, id: u64) -> PathBuf {
        self.dir.path().join(format!("node-{id}"))
    }

    /// Starts a new node, or restarts a node from its disk.
    pub async fn start(&mut self, id: u64) {
        let port = self.ports.entry(id).or_insert_with(|| reserve_port(self.host));
        let address = port.local_addr().unwrap();
        let listener =
            eventually("the port is free", async || TcpListener::bind(address).await.ok()).await;
        let dir = self.data_dir(id);
        let disk = self.disks.entry(id).or_default().clone();
        // A log closes a moment after its replica was shut down.
        let replica = eventually("the node starts", async || {
            let mut config = self.config(id, &dir);
            let disk = disk.clone();
            config.log_filter = Some(Arc::new(move |dir| {
                // Only with the lock is it certain that the writer of a crashed node has ended.
                disk.set(Syncs::Work);
                disk.wrap(dir)
            }));
            let dialer = self.links.dialer(id);
            Replica::start(config, dialer)
                .await
                .inspect_err(|error| tracing::info!(%error, id, "not yet"))
                .ok()
        })
        .await;
        let (stop, stopped) = oneshot::channel::<()>();
        let incoming =
            tonic::transport::server::TcpIncoming::from(listener).with_nodelay(Some(true));
        let server = tonic::transport::Server::builder()
            .add_service(replica.services())
            .serve_with_incoming_shutdown(incoming, async move { drop(stopped.await) });
        let server = tokio::spawn(async move { server.await.unwrap() });
        self.nodes.insert(id, Node { replica, stop: Some(stop), server });
    }

    pub fn config(&self, id: u64, dir: &Path) -> ReplicaConfig {
        let mut config = ReplicaConfig::new(dir, "test", DOMAIN, id, format!("node-{id}"));
        config.snapshot_every = self.snapshot_every;
        (self.tweak)(&mut config);
        config
    }

    /// Takes a node off the network, then stops it.
    pub async fn stop(&mut self, id: u64) {
        let mut node = self.nodes.remove(&id).unwrap();
        self.links.isolate(id, true);
        node.replica.shutdown().await;
        drop(node.stop.take());
        if tokio::time::timeout(Duration::from_secs(1), &mut node.server).await.is_err() {
            node.server.abort();
        }
        self.links.isolate(id, false);
    }

    /// Stops a node as a power loss does, without the log's unsynced writes.
    pub async fn crash(&mut self, id: u64) {
        self.links.isolate(id, true);
        self.disks[&id].set(Syncs::AreLost);
        self.stop(id).await;
    }

    pub fn heal_disks(&self) {
        self.disks.values().for_each(|disk| disk.set(Syncs::Work));
    }

    pub fn node(&self, id: u64) -> &Replica {
        &self.nodes[&id].replica
    }

    pub fn peer(&self, id: u64) -> PeerNode {
        let address = self.ports[&id].local_addr().unwrap();
        PeerNode { name: format!("node-{id}"), peer: address.to_string() }
    }

    /// The leader that a majority of the running nodes agree on.
    pub async fn leader(&self) -> u64 {
        eventually("there is a leader", async || {
            let mut votes = BTreeMap::<u64, usize>::new();
            for node in self.nodes.values() {
                if let Some(leader) = node.replica.status().leader {
                    *votes.entry(leader).or_default() += 1;
                }
            }
            let (leader, count) = votes.into_iter().max_by_key(|(_, count)| *count)?;
            (count * 2 > self.nodes.len() && self.nodes.contains_key(&leader)).then_some(leader)
        })
        .await
    }

    /// Commits a txn that writes one record, through node `via`, trying again while it conflicts.
    pub async fn commit(&self, via: u64, number: u64) -> Revision {
        commit(self.node(via), number).await
    }

    /// Waits until all running nodes have applied the whole log, and checks that their states are
    /// equal.
    pub async fn converge(&self) -> (u64, [u8; 32]) {
        eventually("all nodes have applied the same", async || {
            let statuses: Vec<_> = self.nodes.values().map(|node| node.replica.status()).collect();
            let last = statuses.iter().filter_map(|status| status.last_log_index).max()?;
            statuses.iter().all(|status| status.applied_index == last).then_some(())
        })
        .await;
        let ends: Vec<_> = self
            .nodes
            .values()
            .map(|node| {
                let status = node.replica.status();
                (status.audit_size, status.audit_head, node.replica.state_digest())
            })
            .collect();
        assert!(ends.windows(2).all(|two| two[0] == two[1]), "replicas differ: {ends:?}");
        (ends[0].0, ends[0].1)
    }
}

/// The nodes run until the test's runtime ends. They create files by path, so after the move none
/// appears in a directory that is being removed.
impl Drop for Cluster {
    fn drop(&mut self) {
        self.heal_disks();
        let moved = self.dir.path().with_extension("ended");
        if std::fs::rename(self.dir.path(), &moved).is_ok() {
            let _ = std::fs::remove_dir_all(moved);
        }
    }
}

/// All test clusters have the same domain and Raft ids, and no TLS. On a shared address, a node could
/// get the port of another cluster's stopped node, and would follow that cluster's leader.
fn random_loopback_address() -> Ipv4Addr {
    let mut bytes = [0; 3];
    SystemEntropy.fill(&mut bytes);
    Ipv4Addr::new(127, bytes[0].clamp(1, 254), bytes[1], bytes[2])
}

/// Keeps the kernel from giving a stopped node's port to a new node. The socket never listens, so the
/// node can bind the port too, and connections are refused while the node is stopped.
fn reserve_port(host: Ipv4Addr) -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(SocketAddr::from((host, 0))).unwrap();
    socket
}

/// Repeats `attempt` until there is a value. Panics after [`TIMEOUT`].
pub async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = attempt().await {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub fn soon() -> Instant {
    Instant::now() + TIMEOUT
}

pub fn record(number: u64) -> RecordId {
    RecordId::numbered(Kind::Key, number)
}

/// An audit entry that names `number`.
pub fn encrypted_entry(number: u64) -> EncryptedEntry {
    let mut commitment = vec![0; 32];
    commitment[..8].copy_from_slice(&number.to_be_bytes());
    EncryptedEntry { key: 1, commitment, ciphertext: vec![0xa5; 100] }
}

pub fn body(number: u64, now_ms: u64) -> TxnBody {
    // Changing parents and recorded uses must survive snapshots and restarts too. The checkpoints
    // compare both across the nodes.
    let (record, parent) = (record(number % 500), RecordId::numbered(Kind::Alias, number % 3));
    let write = Write::put(record, number.to_be_bytes().repeat(16)).under(parent);
    let uses = vec![RecordUse { record, operation: number as u32 }];
    TxnBody { writes: vec![write], uses, ..TxnBody::new(now_ms, encrypted_entry(number)) }
}

/// A txn that writes no record, like an Encrypt.
pub fn use_body(number: u64, now_ms: u64) -> TxnBody {
    TxnBody { writes: Vec::new(), ..body(number, now_ms) }
}

pub async fn commit(node: &Replica, number: u64) -> Revision {
    loop {
        match try_commit(node, number).await {
            Ok(TxnOutcome::Committed(revision)) => return revision,
            Ok(TxnOutcome::Conflict { .. }) | Err(ProposeError::Overloaded) => {}
            other => panic!("txn {number}: {other:?}"),
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Commits the first txn of a domain, whose audit entry has the number 0.
pub async fn raise_level(node: &Replica, level: u32) {
    let writes = Vec::from_iter(feature_level::initial_write([level]));
    let body = TxnBody { writes, ..TxnBody::new(node.own_clock_ms(), encrypted_entry(0)) };
    let outcome = node.propose(body, soon()).await;
    assert!(matches!(outcome, Ok(TxnOutcome::Committed(_))), "{outcome:?}");
}

/// Proposes once. Uses the node's own clock before the first cluster timestamp.
pub async fn try_commit(node: &Replica, number: u64) -> Result<TxnOutcome, ProposeError> {
    let now_ms = node.now_ms().unwrap_or_else(|| node.own_clock_ms());
    node.propose(body(number, now_ms), soon()).await
}

/// Reads and verifies all chain entries of a node.
pub fn all_chain_entries(node: &Replica) -> Vec<ChainEntry> {
    let size = node.status().audit_size;
    let mut entries = Vec::new();
    let deadline = soon();
    while (entries.len() as u64) < size {
        match node.chain_entries(entries.len() as u64, size) {
            // After a start, the older files are readable only once the scrub has verified them.
            Err(AuditLogError::Unchecked) if Instant::now() < deadline => {
                std::thread::sleep(Duration::from_millis(5));
            }
            read => entries.extend(read.unwrap()),
        }
    }
    let mut hash = conclave_audit::Head::genesis(&DOMAIN).hash;
    for (index, entry) in (0..).zip(&entries) {
        hash = conclave_audit::check_chain_entry(&hash, index, entry).unwrap();
    }
    assert_eq!(hash, node.status().audit_head);
    entries
}

/// The number in the entry's commitment.
pub fn number_of(entry: &ChainEntry) -> u64 {
    let commitment = &entry.entry.as_ref().unwrap().commitment;
    u64::from_be_bytes(commitment[..8].try_into().unwrap())
}
