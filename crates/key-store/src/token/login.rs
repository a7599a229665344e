//! Starts store processes, one login at a time, and remembers the PINs that the token has refused.
//! A few wrong PINs lock a token for every node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_crypto::Secret;
use conclave_kms::key_stores::{DeviceCall, DeviceError, ObjectFacts, ObjectLabel, StoreName};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::channel::{Channel, malformed, stopped};
use super::spawn::spawn_process;
use crate::frame::{Opening, Reply, Request};
use crate::process::EXIT_GRACE;
use crate::settings::{CALLS_MAX, Examination, Program, TokenSettings};

/// The unanswered requests for each worker. The workers then have work while replies travel.
pub(super) const PIPELINE_DEPTH: usize = 4;
/// Many tokens lock at the third wrong PIN.
const REFUSED_TRIALS_MAX: usize = 2;
const TRIAL_PERIOD: Duration = Duration::from_secs(15 * 60);
/// Longer than one login that hangs.
const TURN_WAIT: Duration = Duration::from_secs(25);
/// Allows half a second for each object of a full store.
const EXAMINATION_TIMEOUT: Duration = Duration::from_secs(128);

/// Where a PIN comes from.
#[derive(Clone, Copy)]
pub(super) enum PinOrigin {
    /// The store's record, with the time when the PIN was set.
    Record { set_ms: u64 },
    /// A caller who wants to set it.
    Trial,
}

pub(super) struct Launcher {
    pub(super) name: StoreName,
    pub(super) settings: TokenSettings,
    program: Program,
    turn: tokio::sync::Mutex<()>,
    refusals: Mutex<Refusals>,
}

#[derive(Default)]
struct Refusals {
    /// The newest PIN of the record that the token has refused.
    set_ms: Option<u64>,
    trials: Vec<Instant>,
}

/// A store process that has logged in. Dropping the value ends it.
pub(super) struct LoggedIn {
    pub(super) channel: Channel,
    pub(super) device: String,
    serial: String,
}

impl Launcher {
    pub(super) fn new(name: StoreName, settings: TokenSettings, program: Program) -> Self {
        Self { name, settings, program, turn: Default::default(), refusals: Mutex::default() }
    }

    /// Starts a process with `workers` sessions. A refusal counts even if the caller has left.
    pub(super) async fn launch(
        self: &Arc<Self>,
        pin: &Secret,
        origin: PinOrigin,
        workers: usize,
    ) -> Result<LoggedIn, DeviceError> {
        let launcher = Arc::clone(self);
        let pin = pin.duplicate();
        let (mut sender, outcome) = oneshot::channel();
        tokio::spawn(async move {
            let _turn = tokio::select! {
                biased;
                () = sender.closed() => return,
                turn = launcher.turn.lock() => turn,
                () = tokio::time::sleep(TURN_WAIT) => {
                    let text = "earlier logins to the token hang; check the HSM and its connection";
                    return drop(sender.send(Err(DeviceError::Failed(text.to_owned()))));
                }
            };
            let abandoned = async {
                sender.closed().await;
                tokio::time::sleep(EXIT_GRACE).await;
            };
            let outcome = tokio::select! {
                outcome = launcher.log_in(pin, origin, workers) => outcome,
                () = abandoned => return,
            };
            let _ = sender.send(outcome);
        });
        outcome.await.unwrap_or_else(|_| Err(stopped()))
    }

    /// Fails if the PIN must not reach the token.
    pub(super) fn permit_login(&self, origin: PinOrigin) -> Result<(), DeviceError> {
        let mut refusals = self.refusals.lock();
        match origin {
            PinOrigin::Record { set_ms } if refusals.set_ms >= Some(set_ms) => {
                Err(self.describe_refusal(origin))
            }
            PinOrigin::Record { .. } => Ok(()),
            PinOrigin::Trial => {
                refusals.trials.retain(|refused| refused.elapsed() < TRIAL_PERIOD);
                if refusals.trials.len() < REFUSED_TRIALS_MAX {
                    return Ok(());
                }
                let left = TRIAL_PERIOD.saturating_sub(refusals.trials[0].elapsed());
                Err(DeviceError::Pin(format!(
                    "the token has refused {REFUSED_TRIALS_MAX} PINs, and a further one could lock it; try again in {} min",
                    left.as_secs().div_ceil(60)
                )))
            }
        }
    }

    async fn log_in(
        &self,
        pin: Secret,
        origin: PinOrigin,
        workers: usize,
    ) -> Result<LoggedIn, DeviceError> {
        self.permit_login(origin)?;
        if pin.is_empty() {
            return Err(DeviceError::Pin(format!("the store has no PIN; {}", self.pin_advice())));
        }
        let workers = workers.clamp(1, CALLS_MAX);
        let channel = spawn_process(&self.program, &self.settings.hidden_variables)
            .and_then(|spawned| Channel::new(spawned, workers * PIPELINE_DEPTH))
            .map_err(|error| {
                DeviceError::Failed(format!("cannot start a process for the module: {error}"))
            })?;
        let opening = Opening {
            store: self.name.clone(),
            module: self.settings.module.clone(),
            token: self.settings.token.clone(),
            workers: workers.try_into().expect("CALLS_MAX fits a byte"),
            pin,
        };
        let error = match channel.ask(Request::Open(Box::new(opening))).await {
            Ok(Reply::Opened { device, serial }) => {
                // A token counts only the wrong PINs since the last right one.
                self.refusals.lock().trials.clear();
                return Ok(LoggedIn { channel, device, serial });
            }
            Ok(Reply::PinRefused) => {
                let mut refusals = self.refusals.lock();
                match origin {
                    PinOrigin::Record { set_ms } => refusals.set_ms = Some(set_ms),
                    PinOrigin::Trial => refusals.trials.push(Instant::now()),
                }
                self.describe_refusal(origin)
            }
            Ok(_) => malformed(),
            Err(error) => error,
        };
        channel.close().await;
        Err(error)
    }

    fn describe_refusal(&self, origin: PinOrigin) -> DeviceError {
        DeviceError::Pin(match origin {
            PinOrigin::Trial => "the token refused the PIN".to_owned(),
            PinOrigin::Record { .. } => format!(
                "the token refused the store's PIN, and the node does not try it again, to avoid locking the token; {}",
                self.pin_advice()
            ),
        })
    }

    fn pin_advice(&self) -> String {
        format!("set the PIN with `conclave hsm connect {} --pin-file FILE`", self.name)
    }
}

impl LoggedIn {
    pub(super) async fn call(&self, call: &DeviceCall) -> Result<Secret, DeviceError> {
        match self.channel.ask(Request::Use(call)).await? {
            Reply::Answer(answer) => Ok(answer),
            _ => Err(self.end_as_malformed()),
        }
    }

    pub(super) async fn list_labels(&self) -> Result<Vec<ObjectLabel>, DeviceError> {
        match self.channel.ask(Request::List).await? {
            Reply::Labels(labels) => Ok(labels),
            _ => Err(self.end_as_malformed()),
        }
    }

    /// Takes one label at a time, so the other workers stay free for calls.
    pub(super) async fn examine(&self, labels: &[ObjectLabel]) -> Result<Examination, DeviceError> {
        let began = Instant::now();
        let mut objects = Vec::new();
        for label in labels {
            if began.elapsed() > EXAMINATION_TIMEOUT {
                let text = "the token is too slow to check all objects; check the HSM's load";
                return Err(DeviceError::Failed(text.to_owned()));
            }
            match self.examine_one(label).await {
                Err(failure @ DeviceError::Failed(_)) => return Err(failure),
                verdict => objects.push(verdict),
            }
        }
        Ok(Examination { device: self.device.clone(), serial: Some(self.serial.clone()), objects })
    }

    async fn examine_one(&self, label: &ObjectLabel) -> Result<ObjectFacts, DeviceError> {
        match self.channel.ask(Request::Examine(label.clone())).await? {
            Reply::Facts(facts) => Ok(facts),
            _ => Err(self.end_as_malformed()),
        }
    }

    fn end_as_malformed(&self) -> DeviceError {
        self.channel.end(malformed());
        malformed()
    }
}
