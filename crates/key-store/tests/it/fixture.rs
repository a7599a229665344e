//! A store `main` on a SoftHSM token behind the faulty module. This test binary is its store process.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use conclave_crypto::ec::Curve;
use conclave_crypto::{Key, Secret, hmac_sha256};
use conclave_hsm::store::{NewObject, PairKind, create_object};
use conclave_hsm::{IvSource, PinSource, Settings};
use conclave_hsm_faults::CONTROL_VARIABLE;
use conclave_hsm_faults::control::Control;
use conclave_hsm_faults::softhsm::{self, SoftHsm};
use conclave_key_store::{
    DeviceSettings, Program, Store, StoreSettings, TokenSelector, TokenSettings, run_store_process,
};
use conclave_kms::key_stores::{
    DeviceCall, DeviceError, DeviceInput, FINGERPRINT_MESSAGE, Login, ObjectLabel, StoreName,
    StoreObject,
};
use tempfile::TempDir;

pub(crate) const PIN: &str = conclave_hsm_faults::swtpm::PIN;
pub(crate) const SECRET: [u8; 32] = [9; 32];
pub(crate) const TOKEN: &str = "store";
const ENTRY: &str = "fixture::a_store_process_refuses_to_run_without_a_channel";
/// `serve` or `create`.
const ROLE_VARIABLE: &str = "KEY_STORE_TEST_ROLE";
const DIR_VARIABLE: &str = "KEY_STORE_TEST_DIR";

/// With a role, this test is the entry point of the other tests' processes.
#[test]
fn a_store_process_refuses_to_run_without_a_channel() {
    match std::env::var(ROLE_VARIABLE).as_deref() {
        Ok("serve") => {
            let dir = PathBuf::from(std::env::var_os(DIR_VARIABLE).unwrap());
            let variables: Vec<_> = std::env::vars().map(|(name, _)| name).collect();
            std::fs::write(dir.join("variables"), variables.join("\n")).unwrap();
            let pids = std::fs::File::options().create(true).append(true).open(dir.join("pids"));
            pids.unwrap().write_all(format!("{}\n", std::process::id()).as_bytes()).unwrap();
            assert_eq!(run_store_process(), ExitCode::SUCCESS);
        }
        Ok(_) => create_objects(),
        Err(_) => {
            let dir = TempDir::new().unwrap();
            let output = command(&program("serve", dir.path(), BTreeMap::new())).output().unwrap();
            assert!(!output.status.success());
            assert!(String::from_utf8_lossy(&output.stderr).contains("only for a node's use"));
        }
    }
}

fn create_objects() {
    let settings = Settings {
        module: softhsm::module(),
        token: TokenSelector::Label(TOKEN.to_owned()),
        pin: PinSource::Env("SEAL_PIN".to_owned()),
        iv: IvSource::Node,
    };
    let secret = Secret::copy_from(&SECRET);
    for (label, object) in [
        ("main.default", NewObject::ImportedSecret(&secret)),
        ("other.default", NewObject::ImportedSecret(&secret)),
        ("main.ca", NewObject::Pair(PairKind::Ecdsa(Curve::P256))),
    ] {
        create_object(&settings, &label.parse().unwrap(), object).unwrap();
    }
}

fn program(role: &str, dir: &Path, mut environment: BTreeMap<String, String>) -> Program {
    environment.insert(ROLE_VARIABLE.to_owned(), role.to_owned());
    environment.insert(DIR_VARIABLE.to_owned(), dir.display().to_string());
    Program {
        path: std::env::current_exe().unwrap(),
        arguments: [ENTRY, "--exact", "--nocapture"].map(str::to_owned).into(),
        environment,
    }
}

fn command(program: &Program) -> Command {
    let mut command = Command::new(&program.path);
    command.args(&program.arguments).envs(&program.environment).stdin(Stdio::null());
    command
}

/// The store `main` on the token [`TOKEN`] of any module.
pub(crate) fn open_store(dir: &Path, module: PathBuf, env: BTreeMap<String, String>) -> Store {
    let token = TokenSettings {
        module,
        token: TokenSelector::Label(TOKEN.to_owned()),
        calls: 4,
        hidden_variables: vec!["SEAL_PIN".to_owned()],
    };
    let name = StoreName::parse("main").unwrap();
    let settings = StoreSettings { name, account: None, device: DeviceSettings::Token(token) };
    Store::with_program(settings, "n1", program("serve", dir, env))
}

pub(crate) struct Fixture {
    pub(crate) store: Store,
    pub(crate) control: Control,
    pub(crate) tokens: SoftHsm,
    pub(crate) dir: TempDir,
}

impl Fixture {
    /// `None` without SoftHSM.
    pub(crate) fn create() -> Option<Self> {
        if !softhsm::ready() {
            return None;
        }
        let dir = TempDir::new().unwrap();
        let tokens = SoftHsm::create(dir.path());
        tokens.add_token(TOKEN, PIN);
        let control = Control::new(&dir.path().join("faults"));
        let env = [
            ("SOFTHSM2_CONF", tokens.configuration().display().to_string()),
            (CONTROL_VARIABLE, control.path().display().to_string()),
            ("SEAL_PIN", PIN.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "dummy".to_owned()),
            ("CREDENTIALS_DIRECTORY", "/nonexistent".to_owned()),
        ];
        let env = BTreeMap::from(env.map(|(name, value)| (name.to_owned(), value)));
        let created = command(&program("create", dir.path(), env.clone())).output().unwrap();
        assert!(created.status.success(), "{created:?}");
        let store = open_store(dir.path(), conclave_hsm_faults::module_path(), env);
        Some(Self { store, control, tokens, dir })
    }

    /// Asks the default secret with the right PIN, and checks the answer.
    pub(crate) async fn ask(&self) -> Result<(), DeviceError> {
        ask(&self.store, &login(PIN, 1), 0).await
    }

    /// The ids of all store processes so far.
    pub(crate) fn started(&self) -> Vec<String> {
        let pids = std::fs::read_to_string(self.dir.path().join("pids")).unwrap_or_default();
        pids.lines().map(str::to_owned).collect()
    }

    /// The number of store processes that run, or that nobody has reaped.
    pub(crate) fn existing(&self) -> usize {
        self.started().iter().filter(|pid| Path::new("/proc").join(pid).exists()).count()
    }
}

pub(crate) fn login(pin: &str, set_ms: u64) -> Login {
    Login { pin: Secret::copy_from(pin.as_bytes()), set_ms }
}

pub(crate) fn label(text: &str) -> ObjectLabel {
    ObjectLabel::parse(text).unwrap()
}

pub(crate) fn hmac(message: &[u8]) -> [u8; 32] {
    hmac_sha256(&Key::from_slice(&SECRET).unwrap(), &[message])
}

pub(crate) fn mac_call(name: &str, challenge: u8) -> DeviceCall {
    let object = StoreObject { label: label(name), fingerprint: hmac(FINGERPRINT_MESSAGE) };
    DeviceCall { object, input: DeviceInput::Mac([challenge; 32]) }
}

/// Asks the default secret, and checks the answer.
pub(crate) async fn ask(store: &Store, login: &Login, challenge: u8) -> Result<(), DeviceError> {
    let answer = store.call(login, &mac_call("main.default", challenge)).await?;
    assert_eq!(answer.expose(), hmac(&[challenge; 32]));
    Ok(())
}

pub(crate) async fn wait_for(what: &str, mut is_true: impl AsyncFnMut() -> bool) {
    let began = Instant::now();
    while !is_true().await {
        assert!(began.elapsed() < Duration::from_secs(60), "waited for {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
