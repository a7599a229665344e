//! Measures a single replica with many records and a long audit log: throughput, commit latency
//! during a snapshot, startup time, and memory.
//!
//! `cargo run --release -p conclave-replica --example scale -- 100000 5000000 [DIR]`

#![allow(clippy::print_stdout, reason = "what it measures is for a person to read")]

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use conclave_proto::audit::EncryptedEntry;
use conclave_replica::{PeerDialer, PeerNode, Readiness, Replica, ReplicaConfig, TxnOutcome};
use conclave_store::{Kind, RecordId, TxnBody, Write};
use tonic::transport::{Channel, Endpoint};

/// Typical sizes of a blob and an encrypted audit entry, in bytes.
const BLOB: usize = 500;
const ENTRY: usize = 600;
/// The number of txns in flight.
const CLIENTS: u64 = 4_000;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The same allocator as in a real node.
#[global_allocator]
static HEAP: conclave_memory::Heap = conclave_memory::HEAP;

type Failure = Box<dyn Error + Send + Sync>;

/// A dialer for a replica without peers.
struct NoPeers;

impl PeerDialer for NoPeers {
    fn dial(&self, _: &str, _: &str) -> Channel {
        Endpoint::from_static("http://127.0.0.1:1").connect_lazy()
    }
}

fn config(dir: &Path) -> ReplicaConfig {
    ReplicaConfig::new(dir, "scale", [7; 16], 1, "alone")
}

fn body(record: Option<u64>, number: u64, now_ms: u64) -> TxnBody {
    let mut commitment = vec![0; 32];
    commitment[..8].copy_from_slice(&number.to_be_bytes());
    let write =
        record.map(|record| Write::put(RecordId::numbered(Kind::Key, record), vec![7; BLOB]));
    let audit = EncryptedEntry { key: 1, commitment, ciphertext: vec![0xa5; ENTRY] };
    TxnBody { writes: write.into_iter().collect(), ..TxnBody::new(now_ms, audit) }
}

async fn commit(node: &Replica, record: Option<u64>, number: u64) -> Result<(), Failure> {
    loop {
        let now_ms = node.now_ms().unwrap_or_else(|| node.own_clock_ms());
        match node.propose(body(record, number, now_ms), Instant::now() + TIMEOUT).await? {
            TxnOutcome::Committed(_) => return Ok(()),
            TxnOutcome::Conflict { .. } => {}
            TxnOutcome::AlreadyApplied { .. } => {
                return Err("a txn without an idempotency key was already applied".into());
            }
        }
    }
}

/// Commits `count` txns. The first `records` txns each write a new record.
async fn fill(node: &Replica, records: u64, count: u64) -> Result<Duration, Failure> {
    let begun = Instant::now();
    let next = Arc::new(AtomicU64::new(0));
    let clients = (0..CLIENTS).map(|_| {
        let (node, next) = (node.clone(), next.clone());
        tokio::spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= count {
                    return Ok::<_, Failure>(());
                }
                commit(&node, (number < records).then_some(number), number).await?;
            }
        })
    });
    for client in clients.collect::<Vec<_>>() {
        client.await??;
    }
    Ok(begun.elapsed())
}

/// Commits txns while a snapshot is built. Returns the slowest commit and the duration of the
/// snapshot.
async fn during_a_snapshot(node: &Replica) -> Result<(Duration, Duration), Failure> {
    let before = node.counters().snapshots_built.get();
    let begun = Instant::now();
    node.trigger_snapshot().await?;
    let mut longest = Duration::ZERO;
    while node.counters().snapshots_built.get() == before {
        let sent_at = Instant::now();
        commit(node, Some(1), 0).await?;
        longest = longest.max(sent_at.elapsed());
    }
    Ok((longest, begun.elapsed()))
}

fn memory_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0) / 1024
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let mut arguments = std::env::args().skip(1);
    let records: u64 = arguments.next().ok_or("how many records?")?.parse()?;
    let entries: u64 = arguments.next().ok_or("how many audit entries?")?.parse()?;
    let kept = arguments.next().map(PathBuf::from);
    let scratch = tempfile::tempdir()?;
    let dir = kept.unwrap_or_else(|| scratch.path().join("replica"));

    let node = Replica::start(config(&dir), Arc::new(NoPeers)).await?;
    let own = PeerNode { name: "alone".into(), peer: "127.0.0.1:1".into() };
    node.initialize(BTreeMap::from([(1, own)])).await?;
    let took = fill(&node, records, entries.max(records)).await?;
    let rate = entries.max(records) as f64 / took.as_secs_f64();
    println!("{records} records, {entries} entries: {rate:.0} txns/s, {} MiB", memory_mib());
    let (longest, took) = during_a_snapshot(&node).await?;
    println!("a snapshot took {took:.2?}; the longest commit meanwhile {longest:.2?}");
    node.shutdown().await;
    drop(node);

    let begun = Instant::now();
    let node = loop {
        match Replica::start(config(&dir), Arc::new(NoPeers)).await {
            Ok(node) => break node,
            // The log closes a moment after its replica.
            Err(_) if begun.elapsed() < Duration::from_secs(2) => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Err(error) => return Err(error.into()),
        }
    };
    while node.readiness() != Readiness::Ready {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    commit(&node, Some(1), 1).await?;
    println!("ready {:.2?} after the start, {} MiB", begun.elapsed(), memory_mib());
    node.shutdown().await;
    Ok(())
}
