//! A PKCS#11 token as the device, on the node's side of the channel.

mod channel;
mod login;
mod pending;
mod spawn;
mod supervisor;

use std::sync::Arc;

use conclave_crypto::Secret;
use conclave_kms::key_stores::{DeviceCall, DeviceError, Login, ObjectLabel, StoreName};
use parking_lot::Mutex;
use tokio::sync::watch;

use self::channel::stopped;
use self::login::{Launcher, LoggedIn, PIPELINE_DEPTH, PinOrigin};
use self::supervisor::{Phase, Supervisor};
use crate::settings::{Examination, Program, TokenSettings};

pub(crate) struct TokenDevice {
    launcher: Arc<Launcher>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The newest [`Login::set_ms`] so far. It outlasts a stop.
    newest_ms: u64,
    supervisor: Option<Supervisor>,
}

impl TokenDevice {
    pub(crate) fn new(name: StoreName, settings: TokenSettings, program: Program) -> Self {
        Self { launcher: Arc::new(Launcher::new(name, settings, program)), state: Mutex::default() }
    }

    pub(crate) fn calls_max(&self) -> usize {
        self.launcher.settings.calls * PIPELINE_DEPTH
    }

    pub(crate) async fn call(
        &self,
        login: &Login,
        call: &DeviceCall,
    ) -> Result<Secret, DeviceError> {
        let phase = self.supervise(login, Some(&call.object.label))?;
        self.await_process(phase).await?.call(call).await
    }

    /// During a restart, waits for one further attempt, so a repair shows at once.
    pub(crate) async fn probe(
        &self,
        login: &Login,
        labels: &[ObjectLabel],
    ) -> Result<Examination, DeviceError> {
        let mut phase = self.supervise(login, labels.first())?;
        if matches!(*phase.borrow_and_update(), Phase::Down(_)) {
            if let Some(supervisor) = &self.state.lock().supervisor {
                supervisor.skip_backoff();
            }
            let _ = phase.changed().await;
        }
        let process = self.await_process(phase).await?;
        let examination = process.examine(labels).await?;
        // A module can go on missing objects after its token has returned, until it is loaded anew.
        if count_missing(&examination) > 0
            && let Ok(fresh) = self.examine_in_new_process(login, labels).await
            && count_missing(&fresh) < count_missing(&examination)
        {
            let text = "the module has lost sight of objects, and starts again";
            process.channel.end(DeviceError::Failed(text.to_owned()));
            return Ok(fresh);
        }
        Ok(examination)
    }

    pub(crate) async fn examine(
        &self,
        login: &Login,
        labels: &[ObjectLabel],
    ) -> Result<Examination, DeviceError> {
        if self.state.lock().supervisor.is_some() {
            return self.probe(login, labels).await;
        }
        self.examine_in_new_process(login, labels).await
    }

    async fn examine_in_new_process(
        &self,
        login: &Login,
        labels: &[ObjectLabel],
    ) -> Result<Examination, DeviceError> {
        let process = self.launch_temporary(login).await?;
        let examination = process.examine(labels).await;
        process.channel.close().await;
        examination
    }

    pub(crate) async fn list_labels(&self, login: &Login) -> Result<Vec<ObjectLabel>, DeviceError> {
        let process = self.launch_temporary(login).await?;
        let labels = process.list_labels().await;
        process.channel.close().await;
        labels
    }

    pub(crate) async fn try_pin(&self, pin: &Secret) -> Result<(), DeviceError> {
        self.launcher.launch(pin, PinOrigin::Trial, 1).await?.channel.close().await;
        Ok(())
    }

    pub(crate) fn stop(&self) {
        let supervisor = self.state.lock().supervisor.take();
        if let Some(supervisor) = supervisor {
            supervisor.stop();
        }
    }

    /// Starts a supervisor, unless one has this PIN or a newer one.
    fn supervise(
        &self,
        login: &Login,
        wanted: Option<&ObjectLabel>,
    ) -> Result<watch::Receiver<Phase>, DeviceError> {
        let mut state = self.state.lock();
        if state.supervisor.as_ref().is_none_or(|it| it.set_ms < login.set_ms) {
            self.accept_login(&mut state, login)?;
            state.supervisor = Some(Supervisor::start(&self.launcher, login));
        }
        let supervisor = state.supervisor.as_ref().expect("it has just been set");
        if let Some(label) = wanted {
            supervisor.note_label(label);
        }
        Ok(supervisor.phase.clone())
    }

    fn accept_login(&self, state: &mut State, login: &Login) -> Result<(), DeviceError> {
        if login.set_ms < state.newest_ms {
            return Err(DeviceError::Failed("the store's PIN has changed; try again".to_owned()));
        }
        state.newest_ms = login.set_ms;
        self.launcher.permit_login(PinOrigin::Record { set_ms: login.set_ms })
    }

    async fn launch_temporary(&self, login: &Login) -> Result<LoggedIn, DeviceError> {
        self.accept_login(&mut self.state.lock(), login)?;
        self.launcher.launch(&login.pin, PinOrigin::Record { set_ms: login.set_ms }, 1).await
    }

    /// Waits only for the first login with a PIN.
    async fn await_process(
        &self,
        mut phase: watch::Receiver<Phase>,
    ) -> Result<Arc<LoggedIn>, DeviceError> {
        loop {
            match &*phase.borrow_and_update() {
                Phase::Serving(process) => return Ok(Arc::clone(process)),
                Phase::Down(failure) => return Err(failure.clone()),
                Phase::Starting => {}
            }
            if phase.changed().await.is_err() {
                // A newer PIN has replaced the supervisor, or the store has stopped.
                let current = self.state.lock().supervisor.as_ref().map(|it| it.phase.clone());
                phase = current.filter(|it| !it.same_channel(&phase)).ok_or_else(stopped)?;
            }
        }
    }
}

fn count_missing(examination: &Examination) -> usize {
    examination.objects.iter().filter(|it| matches!(it, Err(DeviceError::Missing))).count()
}
