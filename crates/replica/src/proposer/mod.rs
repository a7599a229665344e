//! The proposer brings this node's txns (transactions) to the leader and returns their outcomes.
//! Every node runs one proposer, and `Replica::propose` submits to it.
//!
//! [`Batcher`] is the logic without I/O: it groups txns into batches of one Raft entry each, and
//! retries them within a client session, so that no txn is applied twice. The task in this file
//! connects the batcher with the callers, the leader and the clock. An outcome arrives in the
//! leader's response, or as a `ProposerEvent` from this node's own apply.

mod adaptive;
mod batcher;
mod outcome;

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_proto::peer::{self, ProposeRequest, propose_response};
use conclave_store::TxnBody;
use conclave_store::limits::MAX_OUTCOMES_PER_SESSION;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::sleep_until;

use self::batcher::{BATCH_TIMEOUT, Batcher, InFlight, TxnResult};
use crate::core::Core;
use crate::histogram::Histogram;
use crate::state_machine::ProposerEvent;
use crate::tasks::{spawn_job, spawn_loop};

pub use self::adaptive::Arrival;
pub use self::outcome::{ProposeError, TxnOutcome};

/// The limit for queued and in-flight txns. Further txns fail with [`ProposeError::Overloaded`].
pub const QUEUE_MAX: usize = 16_384;
/// How often deadlines are checked.
const TICK: Duration = Duration::from_millis(20);

const _: () = assert!(
    QUEUE_MAX < MAX_OUTCOMES_PER_SESSION,
    "no transaction in flight falls out of the session table"
);

/// A value of the caller that lives as long as a txn is queued or in flight.
pub type QuotaGuard = Arc<dyn Send + Sync>;

/// A handle for submitting txns.
#[derive(Clone)]
pub(crate) struct Proposer {
    capacity: Arc<Semaphore>,
    submissions: mpsc::UnboundedSender<Submission>,
    core: Arc<Core>,
    /// The time from the submission of a txn to its outcome.
    pub(crate) commit_times: Arc<Histogram>,
}

impl Proposer {
    /// Starts the task, which runs until Raft stops. Dropping all handles stops the replica.
    pub(crate) fn start(
        core: Arc<Core>,
        events: mpsc::UnboundedReceiver<ProposerEvent>,
        nonce: [u8; 16],
    ) -> (Proposer, JoinHandle<()>) {
        let (submissions, submitted) = mpsc::unbounded_channel();
        let handle = spawn_loop(&core, "the proposer", run(core.clone(), nonce, submitted, events));
        let capacity = Arc::new(Semaphore::new(QUEUE_MAX));
        (Proposer { capacity, submissions, core, commit_times: Arc::default() }, handle)
    }

    /// The number of queued and in-flight txns.
    pub(crate) fn queue_len(&self) -> usize {
        QUEUE_MAX - self.capacity.available_permits()
    }

    pub(crate) async fn propose(
        &self,
        body: TxnBody,
        deadline: Instant,
        held: Option<QuotaGuard>,
        arrival: Arrival,
    ) -> TxnResult {
        body.validate()?;
        let Ok(permit) = self.capacity.clone().try_acquire_owned() else {
            self.core.counters.overloads.increment();
            return Err(ProposeError::Overloaded);
        };
        let (reply, response) = oneshot::channel();
        let ticket = Ticket { reply, _permit: permit, _held: held };
        let submission = Submission { body, deadline, arrival, ticket };
        let began = Instant::now();
        self.submissions.send(submission).map_err(|_| ProposeError::Stopped)?;
        let result = response.await.unwrap_or(Err(ProposeError::OutcomeUnknown));
        self.commit_times.observe(began.elapsed());
        result
    }
}

/// A txn on its way to the proposer's task.
struct Submission {
    body: TxnBody,
    deadline: Instant,
    arrival: Arrival,
    ticket: Ticket,
}

impl Submission {
    fn submit_to(self, batcher: &mut Batcher<Ticket>) {
        batcher.submit(self.body, self.deadline, self.ticket);
        batcher.record_arrival(self.arrival, Instant::now());
    }
}

/// The reply channel of one caller, and the caller's place among the `QUEUE_MAX` txns.
struct Ticket {
    reply: oneshot::Sender<TxnResult>,
    _permit: OwnedSemaphorePermit,
    _held: Option<QuotaGuard>,
}

async fn run(
    core: Arc<Core>,
    nonce: [u8; 16],
    mut submitted: mpsc::UnboundedReceiver<Submission>,
    mut events: mpsc::UnboundedReceiver<ProposerEvent>,
) {
    let mut batcher = Batcher::new(core.own_id(), nonce, Instant::now());
    let (response_sender, mut responses) = mpsc::unbounded_channel();
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut metrics = core.raft.server_metrics();
    let mut leader = core.leader_id();
    loop {
        let due_at = batcher.due_at();
        tokio::select! {
            Some(event) = events.recv() => match event {
                ProposerEvent::Outcomes(outcomes) => batcher.record_outcomes(&outcomes),
                ProposerEvent::Registered(registered) => batcher.record_registration(registered),
                ProposerEvent::Stop => break,
            },
            Some((proposal, response)) = responses.recv() => {
                // `finish` counts the outstanding txns to size the next batch, so submit the queued
                // txns first.
                submit_queued(&mut submitted, &mut batcher);
                batcher.finish(proposal, response, Instant::now());
            }
            submission = submitted.recv() => match submission {
                Some(submission) => submission.submit_to(&mut batcher),
                None => break,
            },
            changed = metrics.changed() => match changed.map(|()| core.leader_id()) {
                Ok(current) if current == leader => {}
                Ok(current) => {
                    leader = current;
                    batcher.record_leader_change(Instant::now());
                }
                Err(_) => break,
            },
            () = sleep_until(due_at.unwrap_or_else(Instant::now).into()), if due_at.is_some() => {}
            _ = ticks.tick() => batcher.expire(Instant::now()),
        }
        submit_queued(&mut submitted, &mut batcher);
        core.applied.set_own_session(batcher.session());
        let applied = || core.applied.read(|it| (it.state.applied().0, it.state.head().hash));
        while let Some((request, proposal)) = batcher.next_proposal(Instant::now(), applied) {
            let (sender, response_sender) = (core.clone(), response_sender.clone());
            spawn_job(&core, "the sending of a proposal", async move {
                let response = send_proposal(&sender, request).await;
                if let (InFlight::Batch(..), None) = (&proposal, &response) {
                    sender.counters.propose_retries.increment();
                }
                // The proposer may have stopped.
                let _ = response_sender.send((proposal, response));
            });
        }
        reply(&core, &mut batcher);
    }
    submitted.close();
    submit_queued(&mut submitted, &mut batcher);
    batcher.abort_all();
    reply(&core, &mut batcher);
}

fn submit_queued(queue: &mut mpsc::UnboundedReceiver<Submission>, batcher: &mut Batcher<Ticket>) {
    while let Ok(submission) = queue.try_recv() {
        submission.submit_to(batcher);
    }
}

fn reply(core: &Core, batcher: &mut Batcher<Ticket>) {
    for (ticket, result) in batcher.take_results() {
        if result == Err(ProposeError::OutcomeUnknown) {
            core.counters.outcomes_unknown.increment();
        }
        // The caller may have gone away.
        let _ = ticket.reply.send(result);
    }
}

/// Sends a proposal to the leader, without retries.
async fn send_proposal(core: &Arc<Core>, mut request: ProposeRequest) -> Option<peer::Applied> {
    request.feature_level = core.applied.read(|content| content.state.feature_level());
    match core.call_leader(request, BATCH_TIMEOUT).await {
        Ok(response) => match response.result {
            Some(propose_response::Result::Applied(applied)) => Some(applied),
            Some(propose_response::Result::NotLeader(_)) | None => None,
            Some(propose_response::Result::Unavailable(reason)) => {
                tracing::debug!(%reason, "the leader did not confirm a proposal, trying again");
                None
            }
        },
        Err(error) => {
            tracing::debug!(%error, "no response to a proposal, trying again");
            None
        }
    }
}
