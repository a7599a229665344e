//! The clients, and what they were told about each txn.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use conclave_proto::audit::ChainEntry;
use conclave_replica::{ProposeError, Replica, TxnOutcome};
use conclave_store::{TxnBody, feature_level};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::trace::{RareState, Trace};
use crate::common::disk::{Disk, marker};
use crate::common::{body, encrypted_entry, number_of, use_body};

const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// Coprime to each number of nodes, so that all nodes get reads.
const WRITES_PER_READ: usize = 7;
/// Shorter than many faults, so that some outcomes stay unknown.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// 500 entries a second.
const HEAVY_WRITE_INTERVAL: Duration = Duration::from_millis(2);

/// What the caller knows about a txn or a change of the voters.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outcome {
    Committed { log_index: u64, position: u32 },
    NoEffect,
    Unknown,
}

pub struct Load {
    /// The running nodes.
    pub nodes: Mutex<BTreeMap<u64, Replica>>,
    pub disks: Mutex<BTreeMap<u64, Arc<Disk>>>,
    /// The smallest majority that the voters may have now.
    pub majority: AtomicUsize,
    txns_per_write: u64,
    pub trace: Arc<Trace>,
    /// By the number in the audit entry.
    outcomes: Mutex<Vec<Outcome>>,
    /// The highest log index of an acknowledged txn.
    acknowledged: AtomicU64,
}

impl Load {
    pub fn new(trace: Arc<Trace>, txns_per_write: u64) -> Self {
        let (nodes, disks, majority, outcomes, acknowledged) = Default::default();
        Self { nodes, disks, majority, txns_per_write, trace, outcomes, acknowledged }
    }

    /// Writes and reads through the nodes in turn, for as long as `faults` runs. The open calls end
    /// with it.
    pub async fn during(self: &Arc<Self>, faults: impl Future<Output = ()>) {
        let mut calls = JoinSet::new();
        let clients = async {
            for turn in 0..usize::MAX {
                let load = self.clone();
                calls.spawn(async move { load.call(turn).await });
                tokio::time::sleep(WRITE_INTERVAL).await;
            }
        };
        tokio::select! {
            () = clients => unreachable!(),
            () = faults => {}
        }
        calls.abort_all();
        while let Some(ended) = calls.join_next().await {
            assert!(!ended.is_err_and(|error| error.is_panic()), "a client has seen a fault");
        }
    }

    async fn call(&self, turn: usize) {
        let node = {
            let nodes = self.nodes.lock();
            self.trace.observe(&nodes);
            nodes.values().cycle().nth(turn).unwrap().clone()
        };
        let deadline = Instant::now() + CALL_TIMEOUT;
        let read = async {
            let acknowledged = self.acknowledged.load(Relaxed);
            if turn.is_multiple_of(WRITES_PER_READ)
                && let Ok(index) = node.read_index(deadline).await
            {
                assert!(
                    index >= acknowledged,
                    "a read at {index} misses the txn at {acknowledged}"
                );
            }
        };
        tokio::join!(self.write(&node, deadline), read);
    }

    /// Never returns. A single client makes a log entry of each txn.
    pub async fn write_heavily(&self, node: &Replica) {
        let mut ticks = tokio::time::interval(HEAVY_WRITE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            self.write(node, Instant::now() + CALL_TIMEOUT).await;
        }
    }

    /// Proposes a new txn once, and returns whether it has committed.
    pub async fn write(&self, node: &Replica, deadline: Instant) -> bool {
        let number = self.begin();
        let now_ms = node.now_ms().unwrap_or_else(|| node.own_clock_ms());
        let make = if number.is_multiple_of(self.txns_per_write) { body } else { use_body };
        self.propose(node, number, make(number, now_ms), deadline).await
    }

    /// Like [`Self::write`], for the first txn of a domain at `level`.
    pub async fn raise_level(&self, node: &Replica, level: u32, deadline: Instant) -> bool {
        let number = self.begin();
        let writes = Vec::from_iter(feature_level::initial_write([level]));
        let txn = TxnBody { writes, ..TxnBody::new(node.own_clock_ms(), encrypted_entry(number)) };
        self.propose(node, number, txn, deadline).await
    }

    async fn propose(
        &self,
        node: &Replica,
        number: u64,
        mut txn: TxnBody,
        deadline: Instant,
    ) -> bool {
        txn.audit.ciphertext = marker(number);
        let outcome = match node.propose(txn, deadline).await {
            Ok(TxnOutcome::Committed(revision)) => {
                let copies = self.disks.lock().values().filter(|it| it.has_synced(number)).count();
                assert!(copies >= self.majority.load(Relaxed), "txn {number} is on {copies} disks");
                self.acknowledged.fetch_max(revision.log_index.0, Relaxed);
                Outcome::Committed { log_index: revision.log_index.0, position: revision.position }
            }
            Err(ProposeError::OutcomeUnknown) => Outcome::Unknown,
            Ok(TxnOutcome::Conflict { .. })
            | Err(ProposeError::Unavailable | ProposeError::Overloaded | ProposeError::Stopped) => {
                Outcome::NoEffect
            }
            other => panic!("txn {number}: {other:?}"),
        };
        self.finish(number, outcome);
        matches!(outcome, Outcome::Committed { .. })
    }

    /// Returns a new number for an audit entry. Its outcome is unknown until [`Self::finish`].
    pub fn begin(&self) -> u64 {
        let mut outcomes = self.outcomes.lock();
        outcomes.push(Outcome::Unknown);
        outcomes.len() as u64 - 1
    }

    pub fn finish(&self, number: u64, outcome: Outcome) {
        self.outcomes.lock()[number as usize] = outcome;
    }

    /// Checks that an audit chain agrees with every outcome, and has no txn twice.
    pub fn check_chain(&self, chain: &[ChainEntry]) {
        let mut applied = BTreeMap::new();
        for entry in chain {
            let number = number_of(entry);
            let found = Outcome::Committed { log_index: entry.log_index, position: entry.position };
            let earlier = applied.insert(number, found);
            assert_eq!(earlier, None, "txn {number} is in the audit chain again, as {found:?}");
        }
        for (number, told) in (0..).zip(self.outcomes.lock().iter()) {
            match (*told, applied.remove(&number).unwrap_or(Outcome::NoEffect)) {
                (Outcome::Unknown, Outcome::NoEffect) => {}
                (Outcome::Unknown, _) => self.trace.reach(RareState::UnknownTxnApplied),
                (told, found) => {
                    assert_eq!(told, found, "the audit chain contradicts txn {number}")
                }
            }
        }
        assert!(applied.is_empty(), "nobody has proposed {applied:?}");
    }
}
