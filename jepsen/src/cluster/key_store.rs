//! The key stores of a cluster: each node has its own clone of one SoftHSM token.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use conclave_hsm_faults::softhsm::{self, SoftHsm};
use rustix::fs::{FlockOperation, fcntl_lock};

use crate::system::output;

/// The names of the stores. Each object of the model has its own, so that the objects stay independent.
pub(crate) const STORES: [&str; 3] = ["a", "b", "c"];
pub(crate) const STORE_PIN: &str = "throw-away-too";
const TOKEN: &str = "key-store";
/// How long a slow device keeps its callers waiting, and how long it then answers.
const STALL: Duration = Duration::from_millis(30);

/// The token that all nodes clone.
pub(super) struct Original {
    dir: PathBuf,
}

/// A node's clone of the token.
#[derive(Clone)]
pub(crate) struct Device {
    /// SoftHSM locks this file in each call that uses an object.
    generation: PathBuf,
}

impl Original {
    /// Creates the token below `root`, with the default secret of each store.
    pub(super) fn create(conclave: &Path, root: &Path) -> Result<Self> {
        let dir = root.join(TOKEN);
        fs::create_dir(&dir)?;
        let hsm = SoftHsm::create(&dir);
        hsm.add_token(TOKEN, STORE_PIN);
        for store in STORES {
            let words = format!(
                "hsm create-key --token-label {TOKEN} --pin-env PIN --label {store}.default --module"
            );
            let mut create = Command::new(conclave);
            create.args(words.split(' ')).arg(softhsm::module());
            output(create.env("SOFTHSM2_CONF", hsm.configuration()).env("PIN", STORE_PIN))?;
        }
        Ok(Self { dir })
    }

    /// Copies the token into the SoftHSM in `dir`.
    pub(super) fn clone_into(&self, dir: &Path) -> Result<Device> {
        let token = fs::read_dir(self.dir.join("tokens"))?.next().context("no token")??;
        output(Command::new("cp").arg("-a").arg(token.path()).arg(dir.join("tokens")))?;
        // For `SoftHsm::repair_tokens`.
        let copy = Path::new(&token.file_name()).with_extension("copy");
        fs::copy(self.dir.join(&copy), dir.join(&copy))?;
        Ok(Device { generation: dir.join("tokens").join(token.file_name()).join("generation") })
    }
}

/// The lines of a node's configuration.
pub(super) fn settings() -> String {
    let module = softhsm::module();
    let line = |store| {
        format!("key_stores.{store} = {{ module = {module:?}, token_label = '{TOKEN}' }}\n")
    };
    STORES.map(line).concat()
}

/// Keeps all calls to `devices` waiting for a moment, and then lets them answer for as long.
pub(crate) fn stall_once(devices: &[Device]) -> Result<()> {
    let mut locks = Vec::new();
    for device in devices {
        let file = File::options().write(true).open(&device.generation)?;
        // A paused process may hold the lock.
        if fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).is_ok() {
            locks.push(file);
        }
    }
    sleep(STALL);
    drop(locks);
    sleep(STALL);
    Ok(())
}
