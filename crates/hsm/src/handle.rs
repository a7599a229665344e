//! The node's async handle to the HSM. Sends requests to the worker thread, and enforces timeouts.

#![expect(clippy::disallowed_methods, reason = "passes a share to the seal's token")]

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant};

use conclave_crypto::Secret;
use tokio::sync::oneshot;
use tracing::error;

use crate::connector::Connector;
use crate::error::HsmError;
use crate::label::KeyLabel;
use crate::session::TokenSession;
use crate::settings::{Settings, Timing};
use crate::status::{HsmState, HsmStatus, WorkerState};
use crate::worker::{self, Job, Request, WakeUp};

/// The maximum number of queued requests. A node has only a few shares, so a longer queue means
/// that a caller retries without waiting for the response.
const QUEUE_LEN_MAX: usize = 8;
/// The interval at which a waiting request checks for a call that hangs.
const HANG_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The time that [`Hsm::stop`] waits for the session to close.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// A handle to the only thread that calls the token. Clones share the thread, and dropping the last
/// clone ends the thread.
#[derive(Clone)]
pub struct Hsm {
    requests: SyncSender<Box<dyn Job>>,
    shared: Arc<WorkerState>,
    timing: Timing,
}

impl Hsm {
    /// Starts the worker. The worker connects in the background and retries without limit.
    pub fn start(settings: Settings) -> Self {
        Self::start_with(settings, Timing::default())
    }

    /// Like [`Hsm::start`], with custom timing for tests.
    pub fn start_with(settings: Settings, timing: Timing) -> Self {
        let (requests, received) = sync_channel(QUEUE_LEN_MAX);
        let shared = Arc::new(WorkerState::new());
        let worker_shared = Arc::clone(&shared);
        let spawned = std::thread::Builder::new().name("hsm".to_owned()).spawn(move || {
            let _exit_guard = ExitGuard(Arc::clone(&worker_shared));
            let connector = Connector::with_clock(settings, Arc::clone(&worker_shared.clock));
            worker::run(connector, &received, &worker_shared, timing);
        });
        if let Err(error) = spawned {
            // The receiver was dropped with the closure, so every request fails with `WorkerEnded`.
            error!(%error, "cannot start the HSM worker thread: restart the node");
            shared.ended.send_replace(true);
        }
        Self { requests, shared, timing }
    }

    /// The current status. Never waits for the HSM.
    pub fn status(&self) -> HsmStatus {
        self.shared.status(self.timing.call)
    }

    /// Runs [`TokenSession::wrap`] on the worker.
    ///
    /// # Errors
    /// [`HsmError`].
    pub async fn wrap(
        &self,
        label: KeyLabel,
        aad: Vec<u8>,
        plaintext: Secret,
    ) -> Result<Vec<u8>, HsmError> {
        self.submit(move |session| session.wrap(&label, &aad, plaintext.expose())).await
    }

    /// Runs [`TokenSession::unwrap`] on the worker.
    ///
    /// # Errors
    /// [`HsmError`].
    pub async fn unwrap(
        &self,
        label: KeyLabel,
        aad: Vec<u8>,
        wrapped: Vec<u8>,
    ) -> Result<Secret, HsmError> {
        self.submit(move |session| session.unwrap(&label, &aad, &wrapped)).await
    }

    /// Runs [`TokenSession::destroy`] on the worker.
    ///
    /// # Errors
    /// [`HsmError`].
    pub async fn destroy(&self, label: KeyLabel) -> Result<bool, HsmError> {
        self.submit(move |session| session.destroy(&label)).await
    }

    /// Runs [`TokenSession::list`] on the worker.
    ///
    /// # Errors
    /// [`HsmError`].
    pub async fn list(&self, prefix: String) -> Result<Vec<KeyLabel>, HsmError> {
        self.submit(move |session| session.list(&prefix)).await
    }

    /// Closes the session and finalizes the module, for all clones of the handle. Returns whether
    /// the worker ended within 3 s.
    ///
    /// Call `stop` before the process exits. A normal exit tears down the module's library. If a
    /// call is in progress, the teardown can crash, or deadlock on a lock of the call (seen with
    /// SoftHSM). So if `stop` returns `false`, skip the teardown by exiting with SIGKILL.
    pub async fn stop(&self) -> bool {
        self.shared.stop();
        // If the queue is full, the worker wakes anyway.
        let _ = self.requests.try_send(Box::new(WakeUp));
        let mut ended = self.shared.ended.subscribe();
        let ended = ended.wait_for(|ended| *ended);
        matches!(tokio::time::timeout(STOP_TIMEOUT, ended).await, Ok(Ok(_)))
    }

    /// Sends a request to the worker. Fails immediately if the HSM is known to be disconnected or
    /// unresponsive. Otherwise waits, up to the timeout, for the first connection and for earlier
    /// requests.
    pub(crate) async fn submit<T: Send + 'static>(
        &self,
        run: impl Fn(&TokenSession) -> Result<T, HsmError> + Send + 'static,
    ) -> Result<T, HsmError> {
        self.check_available()?;
        let (reply, mut response) = oneshot::channel();
        let request = Request { run, reply: Some(reply) };
        self.requests.try_send(Box::new(request)).map_err(|refused| match refused {
            TrySendError::Full(_) => HsmError::Busy { waiting: QUEUE_LEN_MAX },
            TrySendError::Disconnected(_) => HsmError::WorkerEnded,
        })?;
        let mut started = Instant::now();
        // An early return drops `response`, and the worker skips requests without a receiver.
        loop {
            match tokio::time::timeout(HANG_CHECK_INTERVAL, &mut response).await {
                Ok(Ok(response)) => return response,
                Ok(Err(_)) => return Err(HsmError::WorkerEnded),
                Err(_) => {}
            }
            if let Some(elapsed) = self.shared.hanging_for(self.timing.call) {
                return Err(HsmError::NotAnswering { elapsed });
            }
            if self.shared.clock.is_in_slow_call() {
                started = Instant::now();
            }
            if started.elapsed() >= self.timing.request {
                return Err(HsmError::TooSlow { limit: self.timing.request });
            }
        }
    }

    fn check_available(&self) -> Result<(), HsmError> {
        match self.status().state {
            HsmState::Connecting | HsmState::Ready => Ok(()),
            HsmState::Waiting(HsmError::WorkerEnded) => Err(HsmError::WorkerEnded),
            HsmState::Waiting(cause) => Err(HsmError::NotReady { cause: Arc::new(cause) }),
            HsmState::NotAnswering(elapsed) => Err(HsmError::NotAnswering { elapsed }),
        }
    }
}

/// Reports the end of the worker when dropped, even after a panic.
struct ExitGuard(Arc<WorkerState>);

impl Drop for ExitGuard {
    fn drop(&mut self) {
        self.0.set_waiting(HsmError::WorkerEnded);
        self.0.ended.send_replace(true);
    }
}
