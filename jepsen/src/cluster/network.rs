//! The network: each host has a namespace and a subnet, and the harness is the router between the subnets.
//!
//! The hosts are the nodes, and then one host for the clients of each region. Other clients run on the router, and so are
//! beside every node. Faults and distance are rules for forwarded packets, in separate tables, so their effects add up.

use std::fs::File;
use std::net::{IpAddr, TcpStream};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fastrand::Rng;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::runtime::{EnterGuard, Runtime};

use super::delay::DelayQueue;
use super::topology::{HOME, Topology};
use crate::system::{retry, shell};

/// One direction between two hosts: the indexes of sender and receiver.
pub(crate) type Link = (usize, usize);

/// The tables of iptables with the rules for faults and for distance.
const FAULTS: &str = "filter";
const DISTANCE: &str = "mangle";
/// The only action that also hits UDP, and so the queries to a name server.
const DROP: &str = "-j DROP";

/// What the router does to the packets of a link.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Impairment {
    Drop,
    Reset,
    /// Drops only the packets that are longer than `bytes_max`.
    DropLarge {
        bytes_max: u16,
    },
    Loss {
        percent: u8,
    },
    /// Each packet waits `one_way` plus a random part of `jitter`, so jitter also reorders packets.
    Delay {
        one_way: Duration,
        jitter: Duration,
        seed: u64,
    },
}

pub(crate) struct Network {
    /// Keeps the names, subnets, chains and queues apart from those of the other networks in this process.
    number: u8,
    nodes: usize,
    ipv6: bool,
    /// The region of each host. Empty without a topology.
    regions: Vec<usize>,
    /// For each region, a runtime whose only thread is on the host of the region's clients.
    client_runtimes: Vec<Runtime>,
    delay: Option<DelayQueue>,
    distance: Option<DelayQueue>,
}

/// All links for which `select(sender, receiver)` holds.
pub(crate) fn links(hosts: usize, select: impl Fn(usize, usize) -> bool) -> Vec<Link> {
    let pairs = (0..hosts).flat_map(|from| (0..hosts).map(move |to| (from, to)));
    pairs.filter(|&(from, to)| from != to && select(from, to)).collect()
}

impl Network {
    pub(super) fn create(nodes: usize, topology: Option<Topology>, ipv6: bool) -> Result<Self> {
        static NEXT_NUMBER: AtomicU8 = AtomicU8::new(0);
        let mut regions = Vec::new();
        if let Some(topology) = topology {
            regions.extend((0..nodes).map(|node| topology.region_of(node)));
            regions.extend(0..topology.regions());
        }
        let mut network = Self {
            number: NEXT_NUMBER.fetch_add(1, Relaxed),
            nodes,
            ipv6,
            regions,
            client_runtimes: Vec::new(),
            delay: None,
            distance: None,
        };
        let (family, prefix) = if ipv6 { ("ipv6", "64 nodad") } else { ("ipv4", "24") };
        std::fs::write(format!("/proc/sys/net/{family}/conf/all/forwarding"), "1")?;
        for host in 0..network.hosts() {
            let name = network.name(host);
            let (router, address) = (network.in_subnet(host, 1), network.address(host));
            shell(&format!(
                "ip netns add {name}
                 ip link add {name} up type veth peer name eth0 netns {name}
                 ip address add {router}/{prefix} dev {name}
                 ip -n {name} address add {address}/{prefix} dev eth0
                 ip -n {name} link set lo up
                 ip -n {name} link set eth0 up
                 ip -n {name} route add default via {router}"
            ))?;
        }
        let chain = network.chain();
        for table in [FAULTS, DISTANCE] {
            network.change_table(table, &format!("-N {chain}\n-A FORWARD -j {chain}\n"))?;
        }
        for host in nodes..network.hosts() {
            network.client_runtimes.push(start_runtime(&network.namespace(host))?);
        }
        Ok(network)
    }

    pub(super) fn address(&self, host: usize) -> IpAddr {
        self.in_subnet(host, 2)
    }

    /// The file of the network namespace of `host`.
    pub(super) fn namespace(&self, host: usize) -> String {
        format!("/run/netns/{}", self.name(host))
    }

    /// The host of the clients in `region`.
    pub(super) fn client_host(&self, region: usize) -> usize {
        self.nodes + region
    }

    /// Until the guard is dropped, new tasks and new clients sit in `region`.
    pub(crate) fn enter(&self, region: usize) -> EnterGuard<'_> {
        self.client_runtimes[region].enter()
    }

    /// Puts all regions `round_trip` apart, and checks the effect. Healing keeps the distance.
    pub(crate) fn set_distance(&mut self, round_trip: Duration) -> Result<()> {
        self.set_rules(DISTANCE, &[], "")?;
        self.distance.take().map(DelayQueue::stop).transpose()?;
        let far = links(self.regions.len(), |from, to| self.regions[from] != self.regions[to]);
        if round_trip.is_zero() || far.is_empty() {
            return Ok(());
        }
        let action = self.start_distance_queue(round_trip)?;
        self.set_rules(DISTANCE, &far, &action)?;
        self.check_distance(self.address(self.client_host(HOME + 1)), round_trip)
    }

    /// Puts all hosts of `other` `round_trip` away, in place of a distance between regions, and checks the effect. Both
    /// networks need a topology.
    pub(crate) fn set_distance_to(&mut self, other: &Self, round_trip: Duration) -> Result<()> {
        self.set_distance(Duration::ZERO)?;
        let (chain, action) = (self.chain(), self.start_distance_queue(round_trip)?);
        // To iptables, `+` stands for any end of an interface's name.
        let [own, far] = [self.number, other.number].map(|number| format!("net{number}host+"));
        let rules = [(&own, &far), (&far, &own)]
            .map(|(from, to)| format!("-A {chain} -i {from} -o {to} -p tcp {action}\n"));
        self.change_table(DISTANCE, &rules.concat())?;
        self.check_distance(other.address(0), round_trip)
    }

    /// Returns the action of the rules that delay a packet.
    fn start_distance_queue(&mut self, round_trip: Duration) -> Result<String> {
        let queue = 2 * u16::from(self.number) + 1;
        self.distance = Some(DelayQueue::start(queue, move || round_trip / 2)?);
        Ok(format!("-j NFQUEUE --queue-num {queue}"))
    }

    fn check_distance(&self, far: IpAddr, round_trip: Duration) -> Result<()> {
        // The refusal of a connection to a closed port takes one round trip.
        let closed_port = (far, 1);
        let runtime = &self.client_runtimes[HOME];
        let took = runtime.block_on(runtime.spawn_blocking(move || {
            let began = Instant::now();
            drop(TcpStream::connect(closed_port));
            began.elapsed()
        }))?;
        ensure!(took >= round_trip, "a round trip between regions takes only {took:?}");
        Ok(())
    }

    /// Drops all packets between `region` and the other regions. The region's clients still reach the region's nodes.
    pub(crate) fn cut_off(&mut self, region: usize) -> Result<()> {
        let is_inside = |host: usize| self.regions[host] == region;
        let border = links(self.regions.len(), |from, to| is_inside(from) != is_inside(to));
        self.impair(&border, Impairment::Drop)
    }

    /// Impairs all `links` of a healthy network at the same moment.
    pub(crate) fn impair(&mut self, links: &[Link], impairment: Impairment) -> Result<()> {
        let action = match impairment {
            Impairment::Drop => DROP.to_owned(),
            Impairment::Reset => "-j REJECT --reject-with tcp-reset".to_owned(),
            Impairment::DropLarge { bytes_max } => {
                format!("-m length ! --length 0:{bytes_max} -j DROP")
            }
            Impairment::Loss { percent } => {
                format!("-m statistic --mode random --probability 0.{percent:02} -j DROP")
            }
            Impairment::Delay { one_way, jitter, seed } => {
                let (queue, mut rng) = (2 * u16::from(self.number), Rng::with_seed(seed));
                let delay = move || one_way + jitter.mul_f64(rng.f64());
                self.delay = Some(DelayQueue::start(queue, delay)?);
                format!("-j NFQUEUE --queue-num {queue}")
            }
        };
        self.set_rules(FAULTS, links, &action)
    }

    /// Waits until the impairment has hit a packet, and returns the number of packets.
    pub(crate) fn wait_for_effect(&self) -> Result<u64> {
        let own = format!("] -A {} ", self.chain());
        retry(|| {
            let rules = shell(&format!("{}-save --counters --table {FAULTS}", self.iptables()))?;
            let packets =
                |rule: &str| rule.strip_prefix('[')?.split_once(':')?.0.parse::<u64>().ok();
            let packets = rules.lines().filter(|it| it.contains(&own)).filter_map(packets).sum();
            ensure!(packets > 0, "the network fault has hit no packet");
            Ok(packets)
        })
    }

    pub(crate) fn heal(&mut self) -> Result<()> {
        self.set_rules(FAULTS, &[], "")?;
        self.delay.take().map_or(Ok(()), DelayQueue::stop)
    }

    fn set_rules(&self, table: &str, links: &[Link], action: &str) -> Result<()> {
        let chain = self.chain();
        let mut changes = format!("-F {chain}\n");
        for (from, to) in links {
            let (from, to) = (self.name(*from), self.name(*to));
            changes += &format!("-A {chain} -i {from} -o {to} -p tcp {action}\n");
            if action == DROP {
                changes += &format!("-A {chain} -i {from} -o {to} -p udp {action}\n");
            }
        }
        self.change_table(table, &changes)
    }

    fn change_table(&self, table: &str, changes: &str) -> Result<()> {
        // A new table would drop the delayed packets, and the rules of the other networks.
        let restore = format!("{}-restore --wait --noflush", self.iptables());
        shell(&format!("echo '*{table}\n{changes}COMMIT' | {restore}")).map(drop)
    }

    fn iptables(&self) -> &'static str {
        if self.ipv6 { "ip6tables" } else { "iptables" }
    }

    fn hosts(&self) -> usize {
        self.nodes.max(self.regions.len())
    }

    fn chain(&self) -> String {
        format!("net{}", self.number)
    }

    /// The name of the host's namespace, and of the router's interface to the host.
    fn name(&self, host: usize) -> String {
        format!("net{}host{host}", self.number)
    }

    fn in_subnet(&self, host: usize, last: u8) -> IpAddr {
        let subnet = u8::try_from(host + 1).expect("a cluster has few nodes");
        match self.ipv6 {
            true => [0xfd00_u16, self.number.into(), subnet.into(), 0, 0, 0, 0, last.into()].into(),
            false => [10, self.number, subnet, last].into(),
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // The kernel removes any leftovers when the program ends.
        let _ = self.heal();
        let _ = self.set_distance(Duration::ZERO);
        let chain = self.chain();
        for table in [FAULTS, DISTANCE] {
            let _ = self.change_table(table, &format!("-D FORWARD -j {chain}\n-X {chain}\n"));
        }
        for name in (0..self.hosts()).map(|host| self.name(host)) {
            let _ = shell(&format!("ip link delete {name}; ip netns delete {name}"));
        }
    }
}

/// A command that runs in a network namespace. `ip netns exec` would also copy the mounts, and so keep all disks in use.
pub(super) fn command_in(namespace: &str, program: &Path) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={namespace}")).arg(program);
    command
}

/// Starts a runtime whose threads open their sockets in a network namespace.
fn start_runtime(namespace: &str) -> Result<Runtime> {
    let namespace = File::open(namespace)?;
    let enter = move || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
            .expect("root has created the namespace, and may enter it");
    };
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    Ok(builder.worker_threads(1).on_thread_start(enter).enable_all().build()?)
}
