//! Runs a test in a separate process, with two tokens in a temporary directory.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use conclave_hsm::{
    Connector, Hsm, HsmStatus, IvSource, KeyLabel, PinSource, Settings, Timing, TokenSelector,
};
use conclave_hsm_faults::CONTROL_VARIABLE;
use conclave_hsm_faults::control::Control;
use conclave_hsm_faults::softhsm::{self, SoftHsm};

pub(crate) const PIN: &str = "1234-5678";
/// A generous timeout. Tests wait for conditions, so only a failing test reaches the timeout.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

const DIR_VARIABLE: &str = "CONCLAVE_HSM_SANDBOX";

pub(crate) struct Sandbox {
    dir: PathBuf,
    pub(crate) tokens: SoftHsm,
    pub(crate) control: Control,
}

/// Runs `body` in a new process with two tokens, `n1` and `n2`. `test` is the full name of the
/// calling test.
pub(crate) fn isolated(test: &str, body: impl FnOnce(&Sandbox)) {
    if let Some(dir) = std::env::var_os(DIR_VARIABLE) {
        let dir = PathBuf::from(dir);
        let sandbox = Sandbox {
            tokens: SoftHsm::open(&dir),
            control: Control::new(&dir.join("faults")),
            dir,
        };
        body(&sandbox);
        std::fs::write(sandbox.dir.join("done"), "").unwrap();
        return;
    }
    if !softhsm::ready() {
        return;
    }
    let dir = tempfile::Builder::new().prefix("conclave-hsm-").tempdir().unwrap();
    let tokens = SoftHsm::create(dir.path());
    tokens.add_token("n1", PIN);
    tokens.add_token("n2", PIN);
    std::fs::write(dir.path().join("pin"), PIN).unwrap();
    restrict(&dir.path().join("pin"));
    run_again(test, dir.path(), &[]);
}

fn run_again(test: &str, dir: &Path, env: &[(&str, &str)]) {
    let _ = std::fs::remove_file(dir.join("done"));
    let status = Command::new(std::env::current_exe().unwrap())
        .args([test, "--exact", "--nocapture", "--include-ignored"])
        .env(DIR_VARIABLE, dir)
        .env("SOFTHSM2_CONF", dir.join("softhsm2.conf"))
        .env(CONTROL_VARIABLE, dir.join("faults"))
        .env("CONCLAVE_HSM_PIN", PIN)
        .env("CREDENTIALS_DIRECTORY", dir)
        .envs(env.iter().copied())
        .status()
        .unwrap();
    assert!(status.success(), "{test} failed in its own process: {status}");
    assert!(dir.join("done").exists(), "{test} is not the name of the test");
}

pub(crate) fn restrict(path: &Path) {
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
}

impl Sandbox {
    /// Runs the test again in a new process, with `variable` set, to simulate a restart.
    pub(crate) fn rerun(&self, test: &str, variable: &str) {
        run_again(test, &self.dir, &[(variable, "1")]);
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Settings that reach `token` directly through SoftHSM.
    pub(crate) fn settings(&self, token: &str) -> Settings {
        Settings {
            module: softhsm::module(),
            token: TokenSelector::Label(token.to_owned()),
            pin: PinSource::File(self.path("pin")),
            iv: IvSource::Node,
        }
    }

    /// Settings that reach `token` through the faulty module.
    pub(crate) fn faulty(&self, token: &str) -> Settings {
        Settings { module: conclave_hsm_faults::module_path(), ..self.settings(token) }
    }

    pub(crate) fn connector(&self, token: &str) -> Connector {
        Connector::new(self.settings(token))
    }
}

/// A handle that stops the worker on drop, as a node does. A process may hang at exit while a call
/// into SoftHSM is in progress.
pub(crate) struct RunningHsm(Hsm);

impl RunningHsm {
    pub(crate) fn start(settings: Settings, timing: Timing) -> Self {
        Self(Hsm::start_with(settings, timing))
    }
}

impl std::ops::Deref for RunningHsm {
    type Target = Hsm;

    fn deref(&self) -> &Hsm {
        &self.0
    }
}

impl Drop for RunningHsm {
    fn drop(&mut self) {
        block_on(self.0.stop());
    }
}

/// Shorter timeouts and intervals, for tests.
pub(crate) fn fast_timing() -> Timing {
    Timing {
        call: Duration::from_secs(1),
        backoff_min: Duration::from_millis(50),
        backoff_max: Duration::from_millis(200),
        probe_interval: Duration::from_millis(100),
        ..Timing::default()
    }
}

pub(crate) fn label(text: &str) -> KeyLabel {
    text.parse().unwrap()
}

pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(future)
}

/// Waits until the status satisfies `wanted`.
pub(crate) fn wait_status(hsm: &Hsm, what: &str, wanted: impl Fn(&HsmStatus) -> bool) -> HsmStatus {
    let started = Instant::now();
    loop {
        let status = hsm.status();
        if wanted(&status) {
            return status;
        }
        assert!(started.elapsed() < TIMEOUT, "waited for {what}, it is {status}");
        std::thread::sleep(Duration::from_millis(20));
    }
}
