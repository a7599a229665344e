//! A simulated cluster and its faults.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Result;
use conclave_kms::DomainInfo;
use conclave_proto::record::Member;
use conclave_replica::PeerNode;
use conclave_seal::{DomainInitInput, Keyring, OperatorSplit, RecoveryKind, SealKind};
use conclave_store::MemoryStore;

use super::client::OPERATOR;
use super::disk::Disk;
use super::executor::{self, Host, Shared, rng, spawn_on};
use super::keys::{Keys, enrolment_key, entropy};
use super::network::{Links, Network};
use super::process::{Process, START_MS, World};
use super::shares::keep_open;
use crate::fault::Shape;

pub(super) struct Cluster {
    pub(super) world: Arc<World>,
    pub(super) hosts: Vec<Host>,
    /// Opens the audit log for the judges.
    pub(super) keyring: Keyring,
    disks: BTreeMap<Host, Shared<Disk>>,
}

impl Cluster {
    /// Initializes a domain, and starts all nodes sealed.
    pub(super) async fn start(nodes: u64) -> Result<Self> {
        let hosts: Vec<Host> = (1..=nodes).collect();
        let member = |host: Host| Member {
            raft_id: host,
            name: format!("n{host}"),
            enrolment_key: enrolment_key(host).public().as_bytes().to_vec(),
            ..Member::default()
        };
        let domain = DomainInfo { name: "test".into(), account: "000000000000".into() };
        let input = DomainInitInput {
            domain_name: domain.name.clone(),
            account: domain.account.clone(),
            cluster: "simulation".into(),
            members: hosts.iter().map(|host| (member(*host), SealKind::Pkcs11)).collect(),
            split: OperatorSplit::new(1, 1)?,
            recovery: RecoveryKind::X25519,
            now_ms: START_MS,
            creator: OPERATOR.into(),
        };
        let domain_init = conclave_seal::init_domain(&input, &mut entropy())?;
        let mut initial_store = MemoryStore::new(domain_init.keyring.domain().0);
        initial_store.write(domain_init.writes.clone());
        let mut disks = BTreeMap::new();
        for delivery in &domain_init.deliveries {
            let disk: &Shared<Disk> = disks.entry(delivery.to.0).or_default();
            let mut keys = Keys::load(domain_init.keyring.domain(), delivery.to.0, disk.clone());
            keys.store_share(&delivery.to_request(&domain_init.plan()), &initial_store);
        }
        let network = Network { links: Shared::default(), processes: Shared::default() };
        let world = Arc::new(World { domain, initial_store, network, agreed: Shared::default() });
        let cluster = Self { world, hosts, keyring: domain_init.keyring, disks };
        cluster.heal().await?;
        let voters: BTreeMap<_, _> = (1..=nodes).map(|host| (host, PeerNode::default())).collect();
        cluster.processes()[0].raft.initialize(voters).await?;
        Ok(cluster)
    }

    /// The processes that run.
    pub(super) fn processes(&self) -> Vec<Arc<Process>> {
        self.world.network.processes.with(|it| it.values().cloned().collect())
    }

    /// The number of share files on each disk.
    pub(super) fn share_counts(&self) -> Vec<usize> {
        self.disks.values().map(|disk| disk.with(|it| it.shares.len())).collect()
    }

    /// Adds a random fault to the present faults, and describes the fault. Half of the faults hit the leader first.
    pub(super) fn inject(&self) -> String {
        let (mut rng, mut order) = (rng(), self.hosts.clone());
        rng.shuffle(&mut order);
        let leader = self.processes().iter().find_map(|it| it.leader()).filter(|_| rng.bool());
        order.sort_by_key(|host| Some(*host) != leader);
        let victims = &order[..[1, 1, order.len() / 2 + 1, order.len()][rng.usize(..4)]];
        let Network { links, processes } = &self.world.network;
        match rng.u8(..10) {
            0..3 => {
                for host in victims {
                    executor::kill(*host);
                    processes.with(|it| it.remove(host));
                }
                format!("power loss of {victims:?}")
            }
            3..6 => {
                let shape = Shape::ALL[rng.usize(..Shape::ALL.len())];
                let cut = shape.cut(order.len()).into_iter().map(|(a, b)| (order[a], order[b]));
                links.with(|it| it.cut = cut.collect());
                format!("{shape:?} of {order:?}")
            }
            6 => links.with(|it| {
                (it.loss_percent, it.late_percent, it.delay_ms_max) =
                    (rng.u8(..30), rng.u8(..10), rng.u64(..200));
                format!(
                    "{} % loss, {} % late messages, delays up to {} ms",
                    it.loss_percent, it.late_percent, it.delay_ms_max
                )
            }),
            7 => {
                executor::pause_only(victims);
                format!("pause of {victims:?}")
            }
            8 => {
                victims.iter().for_each(|host| self.disks[host].with(|it| it.stall_ms_max = 1_000));
                format!("slow disks at {victims:?}")
            }
            _ => {
                for process in self.processes() {
                    process.clock_skew_ms.with(|it| *it = rng.i64(-60_000..60_000));
                }
                "clock jumps".to_owned()
            }
        }
    }

    /// Ends all faults except wrong clocks, and starts the crashed nodes.
    pub(super) async fn heal(&self) -> Result<()> {
        executor::pause_only(&[]);
        self.world.network.links.with(|it| *it = Links::default());
        for (&host, disk) in &self.disks {
            disk.with(|it| it.stall_ms_max = 0);
            if !self.world.network.processes.with(|it| it.contains_key(&host)) {
                let process =
                    spawn_on(host, Process::start(self.world.clone(), host, disk.clone()));
                spawn_on(host, keep_open(process.await?));
            }
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The processes and the world refer to each other.
        self.world.network.processes.with(BTreeMap::clear);
    }
}
