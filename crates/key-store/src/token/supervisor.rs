//! Keeps a store process running for one PIN, and replaces it after a failure.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_kms::key_stores::{DeviceError, Login, ObjectLabel};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tracing::{info, warn};

use super::channel::stopped;
use super::login::{Launcher, LoggedIn, PinOrigin};

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// After a process has served for this long, the back-off begins anew.
const STABLE_AFTER: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(super) enum Phase {
    /// The first login with this PIN.
    Starting,
    Serving(Arc<LoggedIn>),
    /// Lasts until a new process has passed its trial.
    Down(DeviceError),
}

/// Dropping the value wipes the PIN. The process then ends with its last running call.
pub(super) struct Supervisor {
    pub(super) set_ms: u64,
    pub(super) phase: watch::Receiver<Phase>,
    hints: Arc<Hints>,
    task: AbortHandle,
}

#[derive(Default)]
struct Hints {
    /// The object that a new process must use once before it serves.
    trial_label: Mutex<Option<ObjectLabel>>,
    skip_backoff: Notify,
}

impl Supervisor {
    pub(super) fn start(launcher: &Arc<Launcher>, login: &Login) -> Self {
        let (sender, phase) = watch::channel(Phase::Starting);
        let hints = Arc::<Hints>::default();
        let own = Login { pin: login.pin.duplicate(), set_ms: login.set_ms };
        let task = tokio::spawn(supervise(Arc::clone(launcher), own, Arc::clone(&hints), sender));
        Self { set_ms: login.set_ms, phase, hints, task: task.abort_handle() }
    }

    /// Notes an object that callers want now.
    pub(super) fn note_label(&self, label: &ObjectLabel) {
        let mut noted = self.hints.trial_label.lock();
        if noted.as_ref() != Some(label) {
            *noted = Some(label.clone());
        }
    }

    pub(super) fn skip_backoff(&self) {
        self.hints.skip_backoff.notify_one();
    }

    /// Also fails the running calls.
    pub(super) fn stop(self) {
        if let Phase::Serving(process) = &*self.phase.borrow() {
            process.channel.end(stopped());
        }
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn supervise(
    launcher: Arc<Launcher>,
    login: Login,
    hints: Arc<Hints>,
    phase: watch::Sender<Phase>,
) {
    let store = launcher.name.as_str();
    let origin = PinOrigin::Record { set_ms: login.set_ms };
    let mut backoff = BACKOFF_MIN;
    let mut last_failure = None;
    loop {
        let launched = launcher.launch(&login.pin, origin, launcher.settings.calls).await;
        let process = launched.map(Arc::new);
        // A token can accept logins and still hang in `C_Sign`. Callers must not find that out.
        let trial_label = hints.trial_label.lock().clone().filter(|_| last_failure.is_some());
        let failure = match &process {
            Ok(process) => match process.examine(trial_label.as_slice()).await {
                Ok(_) => {
                    info!(store, token = process.device, "logged in to the token of the key store");
                    last_failure = None;
                    let began = Instant::now();
                    phase.send_replace(Phase::Serving(Arc::clone(process)));
                    let failure = process.channel.ended().await;
                    if began.elapsed() >= STABLE_AFTER {
                        backoff = BACKOFF_MIN;
                    }
                    failure
                }
                Err(failure) => failure,
            },
            Err(failure) => failure.clone(),
        };
        phase.send_replace(Phase::Down(failure.clone()));
        if last_failure.replace(failure.clone()).as_ref() != Some(&failure) {
            warn!(store, error = %failure, "this node cannot use the token of the key store");
        }
        if let Ok(process) = process {
            process.channel.close().await;
        }
        if login.pin.is_empty() || launcher.permit_login(origin).is_err() {
            return;
        }
        let _ = tokio::time::timeout(backoff, hints.skip_backoff.notified()).await;
        backoff = BACKOFF_MAX.min(2 * backoff);
    }
}
