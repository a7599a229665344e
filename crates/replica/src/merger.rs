//! Decides which batches share a log entry on the leader. The caller passes the time.
//!
//! An entry costs every node a message and a sync, whatever its size. So a small batch waits briefly
//! for the next batches of the other *busy* nodes: those that have just sent several txns at once.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use conclave_proto::store::Batch;
use conclave_store::limits::{MAX_BATCH_BYTES, MAX_TXNS_PER_BATCH};
use prost::Message;
use tokio::sync::oneshot;

use crate::network::PeerCaller;
use crate::types::{ApplyReply, RaftId};

/// The longest wait of a batch for the others.
pub(crate) const MERGE_WAIT_MAX: Duration = Duration::from_millis(3);
/// How long a node counts as busy.
const BUSY_FOR: Duration = Duration::from_millis(25);
/// With this many txns or bytes, the fixed cost of an entry no longer matters.
const FULL_TXNS: usize = 32;
const FULL_BYTES: usize = 128 << 10;

const _: () = assert!(2 * FULL_TXNS <= MAX_TXNS_PER_BATCH && 4 * FULL_BYTES <= MAX_BATCH_BYTES);

/// Why the leader cannot confirm a write.
#[derive(Clone, Debug)]
pub(crate) enum WriteError {
    /// Contains the Raft id of the known leader, or 0.
    NotLeader(RaftId),
    /// Nothing was appended, or the outcome is unknown. The caller should retry.
    Unavailable(String),
}

pub(crate) struct AppliedCommand {
    pub(crate) log_index: u64,
    pub(crate) reply: ApplyReply,
}

pub(crate) struct Proposal {
    pub(crate) batch: Batch,
    pub(crate) caller: Option<PeerCaller>,
    pub(crate) reply: oneshot::Sender<Result<AppliedCommand, WriteError>>,
}

#[derive(Default)]
pub(crate) struct BatchMerger {
    /// By client session, which stands for its node.
    busy_until: BTreeMap<u64, Instant>,
    waiting: Vec<Proposal>,
    /// Dropped when the waiting proposals are complete.
    incomplete: Option<oneshot::Sender<()>>,
}

impl BatchMerger {
    /// Notes the arrival of a batch, and returns whether to [`Self::push`] it.
    pub(crate) fn wants(&mut self, batch: &Batch, now: Instant) -> bool {
        let Some(session) = session_of(batch) else {
            return false;
        };
        self.busy_until.retain(|other, until| *other != session && now < *until);
        if is_full([batch]) {
            return false;
        }
        let has_company = !self.busy_until.is_empty() || !self.waiting.is_empty();
        if batch.txns.len() > 1 {
            self.busy_until.insert(session, now + BUSY_FOR);
        }
        has_company && !is_full(self.batches())
    }

    /// For the first proposal, returns a channel that closes when no more are expected. Its receiver
    /// must then, or after [`MERGE_WAIT_MAX`], call [`Self::take`].
    pub(crate) fn push(&mut self, proposal: Proposal) -> Option<oneshot::Receiver<()>> {
        self.waiting.push(proposal);
        if self.waiting.len() == 1 {
            let (incomplete, completion) = oneshot::channel();
            self.incomplete = Some(incomplete);
            return Some(completion);
        }
        let has_arrived = |session: &u64| self.batches().any(|it| session_of(it) == Some(*session));
        if self.busy_until.keys().all(has_arrived) || is_full(self.batches()) {
            self.incomplete = None;
        }
        None
    }

    pub(crate) fn take(&mut self) -> Vec<Proposal> {
        std::mem::take(&mut self.waiting)
    }

    fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.waiting.iter().map(|proposal| &proposal.batch)
    }
}

/// Adds the txns of `other` to `batch`, each with its own guards.
pub(crate) fn append_batch(batch: &mut Batch, mut other: Batch) {
    let mut positions = Vec::with_capacity(other.guards.len());
    let earlier = batch.guards.len();
    for guard in other.guards {
        let shared = batch.guards[..earlier].iter().position(|known| *known == guard);
        positions.push(shared.unwrap_or(batch.guards.len()) as u32);
        batch.guards.extend(shared.is_none().then_some(guard));
    }
    for number in other.txns.iter_mut().flat_map(|txn| &mut txn.guards) {
        // A txn that names a missing guard stays malformed.
        *number = positions.get(*number as usize).copied().unwrap_or(u32::MAX);
    }
    batch.txns.extend(other.txns);
    batch.proposer_index = other.proposer_index;
    batch.proposer_head = other.proposer_head;
}

fn session_of(batch: &Batch) -> Option<u64> {
    batch.txns.last().map(|txn| txn.session)
}

fn is_full<'a>(batches: impl IntoIterator<Item = &'a Batch>) -> bool {
    let (mut txns, mut bytes) = (0, 0);
    batches.into_iter().any(|batch| {
        txns += batch.txns.len();
        bytes += batch.encoded_len();
        txns >= FULL_TXNS || bytes >= FULL_BYTES
    })
}

#[cfg(test)]
mod tests {
    use conclave_proto::store::{Guard, Txn};
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    fn batch(session: u64, txns: usize) -> Batch {
        Batch { txns: vec![Txn { session, ..Txn::default() }; txns], ..Batch::default() }
    }

    #[test]
    fn only_a_small_batch_waits_and_only_for_another_busy_node() {
        let now = Instant::now();
        let mut merger = BatchMerger::default();
        for (session, txns) in [(1, 1), (2, 1), (3, 0), (1, 2), (1, 2), (2, FULL_TXNS)] {
            assert!(!merger.wants(&batch(session, txns), now), "{txns} of {session}");
        }
        assert!(merger.wants(&batch(2, 1), now));
        assert!(!merger.wants(&batch(2, 1), now + BUSY_FOR));
    }

    #[test]
    fn the_wait_ends_with_the_last_busy_node_or_a_full_entry() {
        let now = Instant::now();
        for (txns, last) in [(2, 3), (FULL_TXNS - 1, 2)] {
            let busy_until = (1..=3).map(|session| (session, now + BUSY_FOR)).collect();
            let mut merger = BatchMerger { busy_until, ..BatchMerger::default() };
            let mut push = |session| {
                merger.push(Proposal {
                    batch: batch(session, txns),
                    caller: None,
                    reply: oneshot::channel().0,
                })
            };
            let mut completion = push(1).unwrap();
            for session in 2..=last {
                assert_eq!(completion.try_recv(), Err(TryRecvError::Empty));
                assert!(push(session).is_none());
            }
            assert_eq!(completion.try_recv(), Err(TryRecvError::Closed));
            assert_eq!(merger.wants(&batch(4, 1), now), txns == 2);
            assert_eq!(merger.take().len() as u64, last);
        }
    }

    #[test]
    fn each_merged_txn_keeps_its_own_guards() {
        let guarded = |records: &[u8], guards: Vec<u32>| Batch {
            guards: records
                .iter()
                .map(|it| Guard { record: vec![*it], ..Guard::default() })
                .collect(),
            txns: vec![Txn { guards, ..Txn::default() }],
            ..Batch::default()
        };
        let mut merged = Batch::default();
        append_batch(&mut merged, guarded(b"ab", vec![1, 2]));
        append_batch(&mut merged, guarded(b"ca", vec![0, 1]));
        let record =
            |number: &u32| merged.guards.get(*number as usize).map_or(b'?', |it| it.record[0]);
        let named = Vec::from_iter(merged.txns.iter().flat_map(|txn| &txn.guards).map(record));
        assert_eq!(named, b"b?ca");
        assert_eq!(merged.guards.len(), 3);
    }
}
