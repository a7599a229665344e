//! The HSM status for operators, shared between the worker and the handles.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::clock::CallClock;
use crate::description::TokenDescription;
use crate::error::{HsmError, Remedy};

/// The current status of the HSM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HsmStatus {
    /// The token of the last successful connection.
    pub token: Option<TokenDescription>,
    /// The state of the connection.
    pub state: HsmState,
}

/// The state of the connection to the HSM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HsmState {
    /// The first connection attempt is in progress.
    Connecting,
    /// Logged in.
    Ready,
    /// Disconnected because of the error. The worker retries automatically.
    Waiting(HsmError),
    /// A call has been hanging for the given time.
    NotAnswering(Duration),
}

impl HsmState {
    /// Whether the state persists until an operator intervenes.
    pub fn needs_operator(&self) -> bool {
        matches!(self, Self::Waiting(cause) if cause.remedy() == Remedy::NeedsOperator)
    }
}

impl fmt::Display for HsmState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connecting => f.write_str("connecting"),
            Self::Ready => f.write_str("ready"),
            Self::Waiting(cause) => write!(f, "waiting: {cause}"),
            Self::NotAnswering(elapsed) => write!(f, "not answering for {} s", elapsed.as_secs()),
        }
    }
}

impl fmt::Display for HsmStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.token {
            Some(token) => write!(f, "{token}: {}", self.state),
            None => write!(f, "{}", self.state),
        }
    }
}

/// The state that the worker shares with the handles.
#[derive(Debug)]
pub(crate) struct WorkerState {
    pub(crate) clock: Arc<CallClock>,
    /// Whether the worker has ended. The session and the module are then closed.
    pub(crate) ended: watch::Sender<bool>,
    status: Mutex<HsmStatus>,
    is_stopping: AtomicBool,
}

impl WorkerState {
    pub(crate) fn new() -> Self {
        let status = HsmStatus { token: None, state: HsmState::Connecting };
        Self {
            clock: Arc::default(),
            ended: watch::Sender::new(false),
            status: Mutex::new(status),
            is_stopping: AtomicBool::new(false),
        }
    }

    /// Tells the worker to end.
    pub(crate) fn stop(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::SeqCst)
    }

    /// The current status. A call that has reached `call_timeout` makes the HSM unresponsive.
    pub(crate) fn status(&self, call_timeout: Duration) -> HsmStatus {
        let mut status = self.lock().clone();
        if let Some(elapsed) = self.hanging_for(call_timeout) {
            status.state = HsmState::NotAnswering(elapsed);
        }
        status
    }

    /// The duration of the call in progress, if the call has reached `call_timeout`.
    pub(crate) fn hanging_for(&self, call_timeout: Duration) -> Option<Duration> {
        self.clock.overdue(call_timeout)
    }

    /// Records a connection. Returns whether the status changed.
    pub(crate) fn set_ready(&self, token: TokenDescription) -> bool {
        let ready = HsmStatus { token: Some(token), state: HsmState::Ready };
        std::mem::replace(&mut *self.lock(), ready.clone()) != ready
    }

    /// Records a disconnect. Returns whether the state changed.
    pub(crate) fn set_waiting(&self, cause: HsmError) -> bool {
        let mut status = self.lock();
        let state = HsmState::Waiting(cause);
        let has_changed = status.state != state;
        status.state = state;
        has_changed
    }

    /// The error for requests that arrive while the worker is disconnected.
    pub(crate) fn not_ready_error(&self) -> Option<HsmError> {
        match &self.lock().state {
            HsmState::Waiting(cause) => Some(HsmError::NotReady { cause: Arc::new(cause.clone()) }),
            _ => None,
        }
    }

    fn lock(&self) -> MutexGuard<'_, HsmStatus> {
        self.status.lock()
    }
}
