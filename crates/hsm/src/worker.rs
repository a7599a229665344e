//! The HSM worker thread, which owns the PKCS#11 session: connects, serves requests, probes while
//! idle, and reconnects.
//!
//! `Hsm::start` spawns the thread, and the `Hsm` handles queue the requests. The thread loops:
//! 1. Connect and log in.
//! 2. Serve requests until the connection fails or the session is spent. Keep an interrupted
//!    request for a single retry.
//! 3. After a failure, wait for the backoff delay, and refuse the requests that arrive meanwhile.
//!
//! All calls that may hang run on this thread, so the thread is never joined.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tracing::{info, warn};

use crate::connector::Connector;
use crate::error::{HsmError, Remedy};
use crate::session::TokenSession;
use crate::settings::Timing;
use crate::status::WorkerState;

/// A type-erased HSM request, so that requests with different response types share one queue.
pub(crate) trait Job: Send {
    /// Whether the caller still waits for the response.
    fn has_receiver(&self) -> bool;
    /// Runs the request, and responds on success. After a failure, the request can be retried.
    fn attempt(&mut self, session: &TokenSession) -> Result<(), HsmError>;
    /// Responds with an error.
    fn refuse(&mut self, error: HsmError);
}

/// A [`Job`] with a channel for the response.
pub(crate) struct Request<T, F> {
    pub(crate) run: F,
    pub(crate) reply: Option<oneshot::Sender<Result<T, HsmError>>>,
}

impl<T: Send, F: Fn(&TokenSession) -> Result<T, HsmError> + Send> Job for Request<T, F> {
    fn has_receiver(&self) -> bool {
        self.reply.as_ref().is_some_and(|reply| !reply.is_closed())
    }

    fn attempt(&mut self, session: &TokenSession) -> Result<(), HsmError> {
        let done = (self.run)(session)?;
        self.respond(Ok(done));
        Ok(())
    }

    fn refuse(&mut self, error: HsmError) {
        self.respond(Err(error));
    }
}

impl<T, F> Request<T, F> {
    fn respond(&mut self, response: Result<T, HsmError>) {
        // The caller may have timed out.
        self.reply.take().map(|reply| reply.send(response));
    }
}

/// An empty job that wakes the worker to check the stop flag.
pub(crate) struct WakeUp;

impl Job for WakeUp {
    fn has_receiver(&self) -> bool {
        false
    }

    fn attempt(&mut self, _: &TokenSession) -> Result<(), HsmError> {
        Ok(())
    }

    fn refuse(&mut self, _: HsmError) {}
}

/// The reason for the end of a connection.
enum Disconnect {
    /// The last handle was dropped, or a stop was requested.
    Stopped,
    /// The session works, but the next request needs a new session.
    Spent,
    /// The connection failed. Holds the interrupted job, which the next connection retries.
    Lost(HsmError, Option<Box<dyn Job>>),
}

/// Runs until the last handle is dropped or a stop is requested.
pub(crate) fn run(
    mut connector: Connector,
    requests: &Receiver<Box<dyn Job>>,
    shared: &Arc<WorkerState>,
    timing: Timing,
) {
    let mut backoff = Backoff { timing, next: Duration::ZERO };
    let mut retry = None;
    while !shared.is_stopping() {
        match connector.connect() {
            Ok(session) => {
                let token = session.description().clone();
                if shared.set_ready(token.clone()) {
                    info!(%token, mechanism = %session.mechanism(), "the HSM is ready");
                }
                match serve(&session, requests, shared, retry.take(), &mut backoff) {
                    Disconnect::Stopped => return,
                    // The status stays ready, and requests wait in the queue.
                    Disconnect::Spent => continue,
                    Disconnect::Lost(error, job) => {
                        retry = job;
                        report_not_ready(shared, &error, backoff.next);
                    }
                }
            }
            Err(error) => {
                if let Some(job) = &mut retry {
                    job.refuse(error.clone());
                }
                retry = None;
                // Only a lost connection is retried at once. A failed attempt always waits.
                if backoff.next.is_zero() {
                    backoff.increase();
                }
                report_not_ready(shared, &error, backoff.next);
            }
        }
        if !backoff.wait(requests, shared) {
            return;
        }
    }
}

/// Serves requests until the connection fails. An interrupted job is retried once on the next
/// connection. After a second failure, the caller gets the error.
fn serve(
    session: &TokenSession,
    requests: &Receiver<Box<dyn Job>>,
    shared: &WorkerState,
    mut retry: Option<Box<dyn Job>>,
    backoff: &mut Backoff,
) -> Disconnect {
    while !shared.is_stopping() {
        let is_retry = retry.is_some();
        let received = match retry.take() {
            Some(job) => Ok(job),
            None => requests.recv_timeout(backoff.timing.probe_interval),
        };
        let mut job = match received {
            Ok(job) if job.has_receiver() => job,
            Ok(_) => continue,
            Err(RecvTimeoutError::Timeout) => match session.probe() {
                Ok(()) => {
                    backoff.reset();
                    continue;
                }
                Err(error) => return Disconnect::Lost(error, None),
            },
            Err(RecvTimeoutError::Disconnected) => return Disconnect::Stopped,
        };
        let mut error = match job.attempt(session) {
            Ok(()) => {
                backoff.reset();
                if session.is_spent() {
                    return Disconnect::Spent;
                }
                continue;
            }
            Err(error) => error,
        };
        // A removed token or a lost login looks like a missing key. The probe tells them apart.
        if matches!(error, HsmError::KeyAbsent { .. } | HsmError::LabelLost { .. })
            && let Err(gone) = session.probe()
        {
            error = gone;
        }
        if error.needs_reconnect() && !is_retry {
            return Disconnect::Lost(error, Some(job));
        }
        job.refuse(error.clone());
        if error.needs_reconnect() {
            backoff.increase();
            return Disconnect::Lost(error, None);
        }
    }
    Disconnect::Stopped
}

fn report_not_ready(shared: &WorkerState, error: &HsmError, backoff: Duration) {
    // Log only when the state or its cause changes.
    if !shared.set_waiting(error.clone()) {
        return;
    }
    let next_ms = backoff.as_millis();
    match error.remedy() {
        Remedy::RetryLater => warn!(%error, next_ms, "the HSM is not ready; trying again"),
        Remedy::NeedsOperator => {
            warn!(%error, next_ms, "the HSM is not ready and needs an operator; trying again");
        }
    }
}

/// The delay before the next connection attempt: zero after a working connection, then growing
/// exponentially.
struct Backoff {
    timing: Timing,
    next: Duration,
}

impl Backoff {
    fn reset(&mut self) {
        self.next = Duration::ZERO;
    }

    fn increase(&mut self) {
        self.next = (self.next * 2).clamp(self.timing.backoff_min, self.timing.backoff_max);
    }

    /// Waits for the backoff delay, and increases the next delay. Refuses queued requests, because
    /// no session is open. Returns `false` if the last handle is dropped or a stop is requested.
    fn wait(&mut self, requests: &Receiver<Box<dyn Job>>, shared: &WorkerState) -> bool {
        let until = Instant::now() + self.next;
        self.increase();
        while !shared.is_stopping() {
            match requests.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(mut job) => {
                    let cause = shared.not_ready_error().unwrap_or(HsmError::Connecting);
                    job.refuse(cause);
                }
                Err(RecvTimeoutError::Timeout) => return true,
                Err(RecvTimeoutError::Disconnected) => return false,
            }
        }
        false
    }
}
