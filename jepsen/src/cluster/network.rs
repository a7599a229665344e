//! The network: each node has a namespace and a subnet, and the harness is the router between the subnets.
//!
//! Faults are rules for forwarded packets. The clients run on the router, so each client is beside every node.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::mpsc::{self, TryRecvError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use fastrand::Rng;

use crate::system::{retry, shell};

/// One direction between two nodes: the indexes of sender and receiver.
pub(crate) type Link = (usize, usize);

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
    nodes: usize,
    ipv6: bool,
    /// The thread that delays packets. The thread ends after the sender is dropped.
    delay: Option<(mpsc::Sender<()>, JoinHandle<Result<()>>)>,
}

/// All links for which `select(sender, receiver)` holds.
pub(crate) fn links(nodes: usize, select: impl Fn(usize, usize) -> bool) -> Vec<Link> {
    let pairs = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
    pairs.filter(|&(from, to)| from != to && select(from, to)).collect()
}

impl Network {
    pub(super) fn create(nodes: usize, ipv6: bool) -> Result<Self> {
        let network = Self { nodes, ipv6, delay: None };
        let (family, prefix) = if ipv6 { ("ipv6", "64 nodad") } else { ("ipv4", "24") };
        std::fs::write(format!("/proc/sys/net/{family}/conf/all/forwarding"), "1")?;
        for node in 0..nodes {
            let (router, address) = (network.host(node, 1), network.address(node));
            shell(&format!(
                "ip netns add host{node}
                 ip link add host{node} up type veth peer name eth0 netns host{node}
                 ip address add {router}/{prefix} dev host{node}
                 ip -n host{node} address add {address}/{prefix} dev eth0
                 ip -n host{node} link set lo up
                 ip -n host{node} link set eth0 up
                 ip -n host{node} route add default via {router}"
            ))?;
        }
        Ok(network)
    }

    pub(super) fn address(&self, node: usize) -> IpAddr {
        self.host(node, 2)
    }

    /// Impairs all `links` of a healthy network at the same moment.
    pub(crate) fn impair(&mut self, links: &[Link], impairment: Impairment) -> Result<()> {
        let action = match impairment {
            Impairment::Drop => "-j DROP".to_owned(),
            Impairment::Reset => "-j REJECT --reject-with tcp-reset".to_owned(),
            Impairment::DropLarge { bytes_max } => {
                format!("-m length ! --length 0:{bytes_max} -j DROP")
            }
            Impairment::Loss { percent } => {
                format!("-m statistic --mode random --probability 0.{percent:02} -j DROP")
            }
            Impairment::Delay { one_way, jitter, seed } => {
                let mut rng = Rng::with_seed(seed);
                self.delay = Some(start_delay(move || one_way + jitter.mul_f64(rng.f64()))?);
                "-j NFQUEUE".to_owned()
            }
        };
        let rule =
            |(from, to): &Link| format!("-A FORWARD -i host{from} -o host{to} -p tcp {action}\n");
        self.set_rules(&links.iter().map(rule).collect::<String>())
    }

    /// Waits until the impairment has hit a packet, and returns the number of packets.
    pub(crate) fn wait_for_effect(&self) -> Result<u64> {
        retry(|| {
            let rules = shell(&format!("{}-save --counters", self.iptables()))?;
            let packets =
                |rule: &str| rule.strip_prefix('[')?.split_once(':')?.0.parse::<u64>().ok();
            let packets = rules.lines().filter_map(packets).sum();
            ensure!(packets > 0, "the network fault has hit no packet");
            Ok(packets)
        })
    }

    pub(crate) fn heal(&mut self) -> Result<()> {
        self.set_rules("")?;
        let Some((running, thread)) = self.delay.take() else { return Ok(()) };
        drop(running);
        thread.join().map_err(|_| anyhow!("the thread that delays packets panicked"))?
    }

    fn set_rules(&self, rules: &str) -> Result<()> {
        // A new table would drop the delayed packets, so only the rules of the chain are replaced.
        let script = format!("*filter\n-F FORWARD\n{rules}COMMIT");
        shell(&format!("echo '{script}' | {}-restore --noflush", self.iptables())).map(drop)
    }

    fn iptables(&self) -> &'static str {
        if self.ipv6 { "ip6tables" } else { "iptables" }
    }

    fn host(&self, node: usize, host: u8) -> IpAddr {
        let subnet = u8::try_from(node + 1).expect("a cluster has few nodes");
        match self.ipv6 {
            true => [0xfd00_u16, subnet.into(), 0, 0, 0, 0, 0, host.into()].into(),
            false => [10, 0, subnet, host].into(),
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // After an error here, the next cluster fails to start and reports the cause.
        let _ = self.heal();
        for node in 0..self.nodes {
            let _ = shell(&format!("ip link delete host{node}; ip netns delete host{node}"));
        }
    }
}

/// Holds each packet of netfilter's queue 0 for `delay()`.
fn start_delay(
    mut delay: impl FnMut() -> Duration + Send + 'static,
) -> Result<(mpsc::Sender<()>, JoinHandle<Result<()>>)> {
    let mut queue = nfq::Queue::open()?;
    queue.bind(0)?;
    queue.set_copy_range(0, 0)?;
    queue.set_recv_gso(0, true)?;
    queue.set_queue_max_len(0, 1 << 16)?;
    queue.set_nonblocking(true);
    let (running, stop) = mpsc::channel();
    let thread = std::thread::spawn(move || {
        let mut held = BTreeMap::new();
        while stop.try_recv() == Err(TryRecvError::Empty) || !held.is_empty() {
            match queue.recv() {
                Ok(packet) => {
                    held.insert((Instant::now() + delay(), packet.get_packet_id()), packet);
                }
                // The crate does not expose its socket, so the thread has to poll.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    std::thread::sleep(Duration::from_micros(500));
                }
                Err(error) => return Err(error.into()),
            }
            while let Some(due) = held.first_entry().filter(|it| it.key().0 <= Instant::now()) {
                let mut packet = due.remove();
                packet.set_verdict(nfq::Verdict::Accept);
                queue.verdict(packet)?;
            }
        }
        Ok(())
    });
    Ok((running, thread))
}
