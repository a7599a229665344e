//! The thread that owns the connection: connects, serves requests, probes while idle, and
//! reconnects.
//!
//! All calls that may hang run on this thread, so the thread is never joined.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tracing::{info, warn};

use crate::connector::Connector;
use crate::error::{HsmError, Remedy};
use crate::handle::Timing;
use crate::session::TokenSession;
use crate::status::Shared;

/// A request with the response type erased.
pub(crate) trait Job: Send {
    /// Whether the caller still waits for the response.
    fn is_wanted(&self) -> bool;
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
    fn is_wanted(&self) -> bool {
        self.reply.as_ref().is_some_and(|reply| !reply.is_closed())
    }

    fn attempt(&mut self, session: &TokenSession) -> Result<(), HsmError> {
        let done = (self.run)(session)?;
        self.answer(Ok(done));
        Ok(())
    }

    fn refuse(&mut self, error: HsmError) {
        self.answer(Err(error));
    }
}

impl<T, F> Request<T, F> {
    fn answer(&mut self, answer: Result<T, HsmError>) {
        // The caller may have timed out.
        self.reply.take().map(|reply| reply.send(answer));
    }
}

/// An empty job that wakes the worker to check the stop flag.
pub(crate) struct Wake;

impl Job for Wake {
    fn is_wanted(&self) -> bool {
        false
    }

    fn attempt(&mut self, _: &TokenSession) -> Result<(), HsmError> {
        Ok(())
    }

    fn refuse(&mut self, _: HsmError) {}
}

/// The reason for the end of a connection.
enum End {
    /// The last handle was dropped, or a stop was requested.
    Unwanted,
    /// The connection failed. An interrupted job gets a second attempt.
    Lost(HsmError, Option<Box<dyn Job>>),
}

/// Runs until the last handle is dropped or a stop is requested.
pub(crate) fn run(
    mut connector: Connector,
    requests: &Receiver<Box<dyn Job>>,
    shared: &Arc<Shared>,
    timing: Timing,
) {
    let mut pause = Pause { timing, next: Duration::ZERO };
    let mut second = None;
    loop {
        match connector.connect() {
            Ok(session) => {
                let token = session.description().clone();
                info!(%token, "the HSM is ready");
                shared.ready(token);
                match serve(&session, requests, shared, second.take(), &mut pause) {
                    End::Unwanted => return,
                    End::Lost(error, job) => {
                        second = job;
                        told(shared, &error, pause.next);
                    }
                }
            }
            Err(error) => {
                if let Some(job) = &mut second {
                    job.refuse(error.clone());
                }
                second = None;
                if pause.next.is_zero() {
                    pause.lengthen();
                }
                told(shared, &error, pause.next);
            }
        }
        if !pause.wait(requests, shared) {
            return;
        }
    }
}

/// Serves requests until the connection fails. An interrupted job is retried once on the next
/// connection. After a second failure, the caller gets the error.
fn serve(
    session: &TokenSession,
    requests: &Receiver<Box<dyn Job>>,
    shared: &Shared,
    mut second: Option<Box<dyn Job>>,
    pause: &mut Pause,
) -> End {
    while !shared.is_stopping() {
        let is_second = second.is_some();
        let received = match second.take() {
            Some(job) => Ok(job),
            None => requests.recv_timeout(pause.timing.probe_every),
        };
        let mut job = match received {
            Ok(job) if job.is_wanted() => job,
            Ok(_) => continue,
            Err(RecvTimeoutError::Timeout) => match session.probe() {
                Ok(()) => {
                    pause.reset();
                    continue;
                }
                Err(error) => return End::Lost(error, None),
            },
            Err(RecvTimeoutError::Disconnected) => return End::Unwanted,
        };
        let mut error = match job.attempt(session) {
            Ok(()) => {
                pause.reset();
                continue;
            }
            Err(error) => error,
        };
        // A removed token also lists no keys, so check that the token is still present.
        if matches!(error, HsmError::KeyAbsent { .. })
            && let Err(gone) = session.probe()
        {
            error = gone;
        }
        if error.wants_new_connection() && !is_second {
            return End::Lost(error, Some(job));
        }
        job.refuse(error.clone());
        if error.wants_new_connection() {
            pause.lengthen();
            return End::Lost(error, None);
        }
    }
    End::Unwanted
}

fn told(shared: &Shared, error: &HsmError, pause: Duration) {
    if !shared.waiting(error.clone()) {
        return;
    }
    let next_ms = pause.as_millis();
    match error.remedy() {
        Remedy::RetryLater => warn!(%error, next_ms, "the HSM is not ready; trying again"),
        Remedy::NeedsPerson => {
            warn!(%error, next_ms, "the HSM is not ready and needs an operator; trying again");
        }
    }
}

/// The delay before the next connection attempt: zero after a working connection, then growing
/// exponentially.
struct Pause {
    timing: Timing,
    next: Duration,
}

impl Pause {
    fn reset(&mut self) {
        self.next = Duration::ZERO;
    }

    fn lengthen(&mut self) {
        self.next = (self.next * 2).clamp(self.timing.backoff_min, self.timing.backoff_max);
    }

    /// Waits for the delay, and refuses requests that raced with the handle's state check. Returns
    /// `false` if the last handle is dropped or a stop is requested.
    fn wait(&mut self, requests: &Receiver<Box<dyn Job>>, shared: &Shared) -> bool {
        let until = Instant::now() + self.next;
        self.lengthen();
        while !shared.is_stopping() {
            match requests.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(mut job) => {
                    let why = shared.why_not().unwrap_or(HsmError::Connecting);
                    job.refuse(why);
                }
                Err(RecvTimeoutError::Timeout) => return true,
                Err(RecvTimeoutError::Disconnected) => return false,
            }
        }
        false
    }
}
