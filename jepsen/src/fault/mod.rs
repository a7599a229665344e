//! The faults. Each injection returns a proof of its effect, and [`Cluster::heal`] ends all faults.

mod partition;
pub(crate) mod region;

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use fastrand::Rng;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};

pub(crate) use self::partition::Shape;
use crate::cluster::network::{Impairment, links};
use crate::cluster::{Cluster, Node};
use crate::system::output;

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum, Serialize, Deserialize)]
pub(crate) enum Fault {
    /// SIGKILL for one node, a majority or all nodes.
    Kill,
    /// SIGSTOP for one node, a majority or all nodes.
    Pause,
    /// SIGTERM and a restart for one node after another.
    RollingRestart,
    /// A partition of a random shape.
    Partition,
    /// Round trips of 1 to 300 ms, with jitter.
    Delay,
    /// 5 to 40 % of the packets get lost.
    Loss,
    /// The large packets of one node get lost, so heartbeats and votes pass, but log entries do not.
    BlackHole,
    /// One node, a majority or all nodes lose their processes and their unsynced data.
    PowerLoss,
    /// Writes to one disk block.
    FrozenDisk,
    /// One disk has no free space.
    FullDisk,
    /// All I/O of one disk fails.
    FailingDisk,
    /// Bits flip in the files of one stopped node.
    BitRot,
    /// One node starts from an older copy of its data directory.
    OldImage,
    /// One wall clock jumps by up to two hours.
    Clock,
    /// A clock fault, a network fault, and a fault of processes or disks at once.
    Combined,
    /// SIGKILL for all nodes of a region. Needs --topology.
    RegionKill,
    /// A region and its clients lose all links to the other regions. Needs --topology.
    RegionCut,
}

impl Fault {
    pub(crate) fn needs_regions(self) -> bool {
        matches!(self, Self::RegionKill | Self::RegionCut)
    }

    /// Injects the fault into a healthy cluster, and returns the proof. Half of the faults hit the leader first.
    ///
    /// # Errors
    /// If the fault has no visible effect.
    pub(crate) fn inject(self, cluster: &mut Cluster, rng: &mut Rng) -> Result<String> {
        let leader = cluster.leader()?;
        self.inject_with(cluster, leader, rng)
    }

    fn inject_with(self, cluster: &mut Cluster, leader: usize, rng: &mut Rng) -> Result<String> {
        let nodes = cluster.members;
        let mut order: Vec<usize> = (0..nodes).collect();
        rng.shuffle(&mut order);
        if rng.bool() {
            order.sort_by_key(|node| *node != leader);
        }
        let (one, some) = (&order[..1], &order[..pick(rng, &[1, 1, nodes / 2 + 1, nodes])]);
        let kill = |node: &mut Node| Ok(node.stop(Signal::KILL)?.to_string());
        let fail_disk = |node: &mut Node| {
            node.may_exit = true;
            node.disk.fail().map(|()| "writes fail".to_owned())
        };
        let region = cluster.topology.map(|it| it.region_of(order[0])).context("no topology");
        match self {
            Self::RegionKill => region::kill(cluster, region?),
            Self::RegionCut => region::cut(cluster, region?),
            Self::Kill => each(cluster, some, kill),
            Self::Pause => each(cluster, some, |node| node.pause().map(|()| "state T".to_owned())),
            Self::RollingRestart => rolling_restart(cluster, &order),
            Self::Partition => {
                let shape = pick(rng, &Shape::ALL);
                shape.apply(&mut cluster.network, &order)?;
                let names: Vec<_> =
                    order.iter().map(|node| &cluster.nodes[*node].name[..]).collect();
                let packets = cluster.network.wait_for_effect()?;
                Ok(format!("{shape:?} of {} hit {packets} packets", names.join(" ")))
            }
            Self::Delay => {
                let one_way = Duration::from_millis(rng.u64(1..=300)) / 2;
                impair_all(
                    cluster,
                    Impairment::Delay { one_way, jitter: one_way / 5, seed: rng.u64(..) },
                )
            }
            Self::Loss => impair_all(cluster, Impairment::Loss { percent: rng.u8(5..=40) }),
            Self::BlackHole => {
                let (victim, bytes_max) = (order[0], rng.u16(300..=500));
                let links = links(cluster.nodes.len(), |from, to| victim == from || victim == to);
                cluster.network.impair(&links, Impairment::DropLarge { bytes_max })?;
                let (name, packets) =
                    (&cluster.nodes[victim].name, cluster.network.wait_for_effect()?);
                Ok(format!("{name}: dropped {packets} packets above {bytes_max} bytes"))
            }
            Self::PowerLoss => {
                // All nodes stop first, so that no node syncs in reaction to the failure of another node.
                some.iter().try_for_each(|node| cluster.nodes[*node].pause())?;
                Ok(each(cluster, some, fail_disk)? + "; " + &each(cluster, some, kill)?)
            }
            Self::FrozenDisk => {
                each(cluster, one, |node| node.disk.freeze().map(|()| "disk frozen".to_owned()))
            }
            Self::FullDisk => each(cluster, one, |node| {
                // A running node releases its reserve meanwhile, and would see no failed write.
                node.disk.fill()?;
                std::thread::sleep(Duration::from_millis(500));
                node.disk.fill().map(|()| "ENOSPC".to_owned())
            }),
            Self::FailingDisk => each(cluster, one, fail_disk),
            Self::BitRot => each(cluster, one, |node| flip_bits(node, &mut rng.fork())),
            Self::OldImage => restore_old_image(cluster, order[0]),
            Self::Clock => {
                let seconds = pick(rng, &[-1, 1]) * pick(rng, &[5, 60, 600, 7_200]);
                each(cluster, one, |node| {
                    node.shift_clock(seconds).map(|()| format!("logs the time {seconds:+} s"))
                })
            }
            Self::Combined => {
                let network = pick(rng, &[Self::Partition, Self::Delay, Self::Loss]);
                let process = pick(rng, &[Self::Kill, Self::Pause, Self::PowerLoss]);
                let disk =
                    pick(rng, &[Self::FrozenDisk, Self::FullDisk, Self::FailingDisk, Self::BitRot]);
                let host = pick(rng, &[process, disk]);
                let proofs = [Self::Clock, network, host]
                    .into_iter()
                    .map(|fault| fault.inject_with(cluster, leader, rng));
                Ok(proofs.collect::<Result<Vec<_>>>()?.join("; "))
            }
        }
    }
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

fn each(
    cluster: &mut Cluster,
    victims: &[usize],
    mut inject: impl FnMut(&mut Node) -> Result<String>,
) -> Result<String> {
    let mut proofs = Vec::new();
    for victim in victims {
        let node = &mut cluster.nodes[*victim];
        let proof = inject(node)?;
        proofs.push(format!("{}: {proof}", node.name));
    }
    Ok(proofs.join(", "))
}

fn impair_all(cluster: &mut Cluster, impairment: Impairment) -> Result<String> {
    cluster.network.impair(&links(cluster.nodes.len(), |_, _| true), impairment)?;
    Ok(format!("{impairment:?} hit {} packets", cluster.network.wait_for_effect()?))
}

fn rolling_restart(cluster: &mut Cluster, order: &[usize]) -> Result<String> {
    for node in order {
        let status = cluster.nodes[*node].stop(Signal::TERM)?;
        ensure!(status.success(), "{} ended with {status}", cluster.nodes[*node].name);
        cluster.heal()?;
    }
    Ok(format!("{} processes ended with status 0", order.len()))
}

/// Flips one bit in each of three random files, and starts the node on the damaged disk.
fn flip_bits(node: &mut Node, rng: &mut Rng) -> Result<String> {
    node.stop(Signal::KILL)?;
    let files = output(Command::new("find").arg(&node.data).args(["-type", "f"]))?;
    let mut files: Vec<&str> = files.lines().collect();
    files.sort_unstable();
    rng.shuffle(&mut files);
    let mut flipped = Vec::new();
    while flipped.len() < 3 {
        let file = files.pop().context("the node has too few files")?;
        let mut bytes = fs::read(file)?;
        // The unused end of a log segment is all zeros.
        let Some(last) = bytes.iter().rposition(|byte| *byte != 0) else { continue };
        let offset = rng.usize(..=last);
        bytes[offset] ^= 1 << rng.u8(..8);
        fs::write(file, bytes)?;
        flipped.push(format!("byte {offset} of {file}"));
    }
    (node.may_exit, node.is_damaged) = (true, true);
    node.start()?;
    Ok(format!("changed {}", flipped.join(", ")))
}

fn restore_old_image(cluster: &mut Cluster, victim: usize) -> Result<String> {
    let data = cluster.nodes[victim].data.clone();
    let image = data.with_extension("old");
    cluster.nodes[victim].stop(Signal::KILL)?;
    output(Command::new("cp").arg("-a").args([&data, &image]))?;
    // A node becomes ready only after a new log entry, so the copy is outdated then.
    cluster.heal()?;
    each(cluster, &[victim], |node| {
        node.stop(Signal::KILL)?;
        fs::remove_dir_all(&data)?;
        fs::rename(&image, &data)?;
        (node.may_exit, node.is_damaged) = (true, true);
        node.start()?;
        Ok("started from the data directory of before its previous start".to_owned())
    })
}
