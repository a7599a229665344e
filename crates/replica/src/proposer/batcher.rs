//! Collects this node's txns (transactions) into batches, and tracks each txn until its outcome is
//! known. A batch becomes one Raft entry. The task in `proposer` does the I/O and passes the time.
//!
//! If a leader fails, a txn may or may not be in the log, and a retry must not apply the txn twice.
//! So the batcher uses a client session (Raft dissertation, 6.3):
//!
//! 1. The first proposal registers the session. The log index of the registration is the session
//!    id.
//! 2. `submit` queues a txn.
//! 3. `next_proposal` gives each queued txn a number (session id and sequence number), and builds a
//!    batch. The next batch grows while earlier batches are in flight, so the batch size follows
//!    the load.
//! 4. The outcome comes from the leader's response (`finish`) or from this node's own apply
//!    (`record_outcomes`), whichever is first.
//! 5. Without an outcome, the txn is proposed again under the same number, until its deadline. The
//!    state machine applies each number only once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use conclave_proto::peer::{self, ProposeRequest, propose_request};
use conclave_proto::store as proto;
use conclave_store::{
    BatchBuilder, Outcome, PushError, RegisteredSession, Rejection, TxnBody, TxnId,
};

use super::adaptive::{AdaptiveBatching, Arrival};
use super::outcome::{ProposeError, TxnOutcome};
use crate::types::RaftId;

/// Enough for two round trips of 400 ms, at every pace of [`Batcher::batch_delay`]. So no txn waits
/// for an earlier response.
const BATCHES_IN_FLIGHT_MAX: usize = 128;
/// A batch with this many txns is sent without delay, even while other batches are in flight.
const SEND_NOW_TXNS: usize = 64;
/// The longest pause between two batches while a batch is in flight. Many small batches are
/// expensive for all nodes, but on a slow link, waiting for the response costs more.
const BATCH_DELAY_MAX: Duration = Duration::from_millis(10);
/// The pause for each outstanding txn, between distant nodes. A node with few txns has the time for
/// small batches.
const BATCH_DELAY_PER_TXN: Duration = Duration::from_micros(100);
/// The nodes count as distant after this many batches in a row above [`BATCH_DELAY_MAX`]. Load makes
/// single batches slow too, and smaller batches would then add to the load.
const SLOW_BATCHES_MIN: u32 = 8;
/// A batch without a response is proposed again after this time. Most leader failures are detected
/// sooner.
pub(super) const BATCH_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a failed proposal. A leader change ends the pause early.
const RETRY_AFTER: Duration = Duration::from_millis(25);

/// The result of one txn.
pub(super) type TxnResult = Result<TxnOutcome, ProposeError>;

/// The state of a node's proposer. A *ticket* of type `T` identifies the caller of a txn.
pub(super) struct Batcher<T> {
    raft_id: RaftId,
    /// Identifies the current run of this node.
    nonce: [u8; 16],
    /// The current session id. `None` while the node needs a new registration.
    session: Option<u64>,
    /// The highest session id so far. A delayed registration must not bring back an older session.
    newest_session: u64,
    registering: bool,
    next_sequence: u64,
    waiting: VecDeque<QueuedTxn<T>>,
    sent: BTreeMap<TxnNumber, SentTxn<T>>,
    /// The sent txns that are in no batch now and must be proposed again.
    retries: BTreeSet<TxnNumber>,
    in_flight: usize,
    last_sent: Instant,
    /// The newest batches in a row whose responses took longer than [`BATCH_DELAY_MAX`].
    slow_batches: u32,
    adaptive: AdaptiveBatching,
    /// The end of the pause after a failed proposal.
    not_before: Instant,
    results: Vec<(T, TxnResult)>,
}

/// Identifies a proposal until [`Batcher::finish`].
pub(super) enum InFlight {
    /// The session id and the sequence number of each txn, and the time of the sending.
    Batch(Vec<TxnNumber>, Instant),
    /// The registration of this node's client session.
    Registration,
}

struct QueuedTxn<T> {
    body: TxnBody,
    deadline: Instant,
    ticket: T,
}

/// A txn that was proposed at least once.
struct SentTxn<T> {
    waiting: QueuedTxn<T>,
    proposals: u32,
}

/// Session id and sequence number.
type TxnNumber = (u64, u64);

impl<T> Batcher<T> {
    /// `nonce` must be new at each start of the node.
    pub(super) fn new(raft_id: RaftId, nonce: [u8; 16], now: Instant) -> Self {
        Self {
            raft_id,
            nonce,
            session: None,
            newest_session: 0,
            registering: false,
            next_sequence: 1,
            waiting: VecDeque::new(),
            sent: BTreeMap::new(),
            retries: BTreeSet::new(),
            in_flight: 0,
            last_sent: now,
            slow_batches: 0,
            adaptive: AdaptiveBatching::new(now),
            not_before: now,
            results: Vec::new(),
        }
    }

    /// Queues a txn. [`Batcher::take_results`] returns each ticket exactly once.
    pub(super) fn submit(&mut self, body: TxnBody, deadline: Instant, ticket: T) {
        self.waiting.push_back(QueuedTxn { body, deadline, ticket });
    }

    /// Records how the txn that was just submitted has reached the node.
    pub(super) fn record_arrival(&mut self, arrival: Arrival, now: Instant) {
        self.adaptive.record_arrival(arrival, now);
    }

    /// The next proposal for the leader, if one is due. `applied` returns this node's applied index
    /// and the last hash of its audit log.
    pub(super) fn next_proposal(
        &mut self,
        now: Instant,
        applied: impl FnOnce() -> (u64, [u8; 32]),
    ) -> Option<(ProposeRequest, InFlight)> {
        self.adaptive.record_outstanding(self.sent.len() + self.waiting.len());
        if now < self.not_before {
            return None;
        }
        let Some(session) = self.session else {
            let register =
                proto::RegisterSession { raft_id: self.raft_id, nonce: self.nonce.to_vec() };
            let is_first = !std::mem::replace(&mut self.registering, true);
            let op = Some(propose_request::Op::RegisterSession(register));
            let request = ProposeRequest { op, ..ProposeRequest::default() };
            return is_first.then_some((request, InFlight::Registration));
        };
        if !self.may_send(now) {
            return None;
        }
        let (batch, txns) = self.fill_batch(session);
        let has_joined_calls = self.adaptive.take_joined();
        if batch.is_empty() {
            return None;
        }
        self.in_flight += 1;
        self.last_sent = now;
        let (index, head) = applied();
        let op = Some(propose_request::Op::Batch(batch.finish(index, head)));
        let request = ProposeRequest { op, has_joined_calls, ..ProposeRequest::default() };
        Some((request, InFlight::Batch(txns, now)))
    }

    /// When the queued txns become due without another event.
    pub(super) fn due_at(&self) -> Option<Instant> {
        let has_room = self.session.is_some() && self.in_flight < BATCHES_IN_FLIGHT_MAX;
        (has_room && !self.waiting.is_empty()).then(|| self.next_batch_at())
    }

    /// Ends a proposal. Without a response from the leader, the content is proposed again.
    pub(super) fn finish(
        &mut self,
        proposal: InFlight,
        response: Option<peer::Applied>,
        now: Instant,
    ) {
        if response.is_none() {
            self.not_before = now + RETRY_AFTER;
        }
        match proposal {
            InFlight::Registration => {
                self.registering = false;
                if let Some(applied) = response {
                    self.adopt_session(applied.log_index);
                }
            }
            InFlight::Batch(txns, sent) => {
                let is_slow = now > sent + BATCH_DELAY_MAX;
                self.slow_batches = if is_slow { self.slow_batches.saturating_add(1) } else { 0 };
                self.in_flight -= 1;
                self.adaptive.record_outstanding(self.sent.len() + self.waiting.len());
                self.adaptive.record_response(self.last_sent, now);
                self.record_outcomes(&response.unwrap_or_default().outcomes);
                self.retries
                    .extend(txns.into_iter().filter(|number| self.sent.contains_key(number)));
            }
        }
    }

    /// Ends the pause before a retry.
    pub(super) fn record_leader_change(&mut self, now: Instant) {
        self.not_before = now;
    }

    /// Handles an applied session registration of any node.
    pub(super) fn record_registration(&mut self, registered: RegisteredSession) {
        if (registered.raft_id, registered.nonce) == (self.raft_id, self.nonce) {
            self.adopt_session(registered.session);
        }
    }

    /// Handles the outcomes of applied txns of any node.
    pub(super) fn record_outcomes(&mut self, outcomes: &[proto::Outcome]) {
        for outcome in outcomes {
            match Outcome::from_proto(outcome) {
                Ok((id, outcome)) => self.resolve((id.session, id.sequence), outcome),
                Err(error) => {
                    tracing::error!(%error, "cannot decode the outcome of a transaction: check the versions of the nodes")
                }
            }
        }
    }

    /// Fails the txns whose deadlines have passed.
    pub(super) fn expire(&mut self, now: Instant) {
        if self.waiting.iter().any(|waiting| waiting.deadline <= now) {
            let late: VecDeque<_>;
            (late, self.waiting) = self.waiting.drain(..).partition(|it| it.deadline <= now);
            self.results
                .extend(late.into_iter().map(|it| (it.ticket, Err(ProposeError::Unavailable))));
        }
        for (_, sent) in self.sent.extract_if(.., |_, sent| sent.waiting.deadline <= now) {
            self.results.push((sent.waiting.ticket, Err(ProposeError::OutcomeUnknown)));
        }
    }

    /// Fails all txns, because the node stops.
    pub(super) fn abort_all(&mut self) {
        self.results
            .extend(self.waiting.drain(..).map(|it| (it.ticket, Err(ProposeError::Stopped))));
        for sent in std::mem::take(&mut self.sent).into_values() {
            self.results.push((sent.waiting.ticket, Err(ProposeError::OutcomeUnknown)));
        }
    }

    /// The txns that have ended since the last call.
    pub(super) fn take_results(&mut self) -> impl Iterator<Item = (T, TxnResult)> {
        self.results.drain(..)
    }

    /// The log index of this node's newest registration. 0 before the first registration.
    pub(super) fn session(&self) -> u64 {
        self.newest_session
    }

    fn may_send(&self, now: Instant) -> bool {
        let is_urgent = self.waiting.len() >= SEND_NOW_TXNS || !self.retries.is_empty();
        match self.in_flight {
            0 => is_urgent || self.adaptive.is_complete(self.waiting.len(), now),
            BATCHES_IN_FLIGHT_MAX.. => false,
            _ => is_urgent || self.next_batch_at() <= now,
        }
    }

    fn next_batch_at(&self) -> Instant {
        let batch_deadline = match self.in_flight {
            0 => self.adaptive.due_at(),
            _ => self.last_sent + self.batch_delay(),
        };
        batch_deadline.max(self.not_before)
    }

    /// The pause between two batches while a batch is in flight.
    fn batch_delay(&self) -> Duration {
        if self.slow_batches < SLOW_BATCHES_MIN {
            return BATCH_DELAY_MAX;
        }
        let outstanding = u32::try_from(self.sent.len() + self.waiting.len()).unwrap_or(u32::MAX);
        BATCH_DELAY_MAX.min(BATCH_DELAY_PER_TXN * outstanding)
    }

    /// Fills a batch, first with retries and then with new txns.
    fn fill_batch(&mut self, session: u64) -> (BatchBuilder, Vec<TxnNumber>) {
        let mut batch = BatchBuilder::new();
        let mut txns = Vec::new();
        while let Some(number) = self.retries.first().copied() {
            let Some(sent) = self.sent.get_mut(&number) else {
                self.retries.remove(&number);
                continue;
            };
            let id = TxnId { session: number.0, sequence: number.1 };
            if batch.push(id, &sent.waiting.body).is_err() {
                return (batch, txns); // The txn was valid before, so the batch is full.
            }
            sent.proposals += 1;
            self.retries.remove(&number);
            txns.push(number);
        }
        while let Some(waiting) = self.waiting.pop_front() {
            let number = (session, self.next_sequence);
            match batch.push(TxnId { session, sequence: number.1 }, &waiting.body) {
                Ok(()) => {
                    self.next_sequence += 1;
                    self.sent.insert(number, SentTxn { waiting, proposals: 1 });
                    txns.push(number);
                }
                Err(PushError::Full) => {
                    self.waiting.push_front(waiting);
                    break;
                }
                Err(PushError::Invalid(error)) => {
                    self.results.push((waiting.ticket, Err(error.into())))
                }
            }
        }
        (batch, txns)
    }

    /// Switches to `session` unless a newer session is known. A registration that was proposed
    /// twice creates two sessions, and the replicas keep only the newer session.
    fn adopt_session(&mut self, session: u64) {
        if self.newest_session < session {
            self.newest_session = session;
            self.session = Some(session);
            self.next_sequence = 1;
        }
    }

    fn resolve(&mut self, number: TxnNumber, outcome: Outcome) {
        let Some(SentTxn { waiting, proposals }) = self.sent.remove(&number) else { return };
        let result = match outcome {
            Outcome::Committed(revision) => Ok(TxnOutcome::Committed(revision)),
            Outcome::Conflict { log_index, on } => Ok(TxnOutcome::Conflict { log_index, on }),
            Outcome::AlreadyApplied { revision, response } => {
                Ok(TxnOutcome::AlreadyApplied { revision, response: response.to_vec() })
            }
            // The replicas no longer know the session or the number, so the node needs a new
            // session. If the txn was proposed more than once, another attempt may have been
            // applied.
            Outcome::Rejected(Rejection::UnknownSession | Rejection::SequenceTooOld) => {
                if self.session == Some(number.0) {
                    self.session = None;
                }
                if proposals == 1 {
                    // The only attempt had no effect, and its number can never be applied. So the
                    // txn may be proposed under a new number.
                    self.waiting.push_front(waiting);
                    return;
                }
                Err(ProposeError::OutcomeUnknown)
            }
            Outcome::Rejected(rejection) => {
                tracing::error!(
                    ?rejection,
                    "the state machine rejected a transaction; its caller gets an unknown outcome"
                );
                Err(ProposeError::OutcomeUnknown)
            }
        };
        self.results.push((waiting.ticket, result));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_run_of_slow_batches_shortens_the_pause() {
        let now = Instant::now();
        let mut batcher = Batcher::<()>::new(1, [0; 16], now);
        let mut delay_after = |latency| {
            batcher.in_flight += 1;
            batcher.finish(InFlight::Batch(vec![], now), Some(Default::default()), now + latency);
            batcher.batch_delay()
        };
        for _ in 1..SLOW_BATCHES_MIN {
            assert_eq!(delay_after(BATCH_DELAY_MAX * 4), BATCH_DELAY_MAX);
        }
        assert!(delay_after(BATCH_DELAY_MAX * 4) < BATCH_DELAY_MAX);
        assert_eq!(delay_after(BATCH_DELAY_MAX / 2), BATCH_DELAY_MAX);
    }
}
