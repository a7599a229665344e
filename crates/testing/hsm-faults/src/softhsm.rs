//! SoftHSM tokens for tests. Every token is a directory, so moving the directory simulates a
//! removal.

use std::path::{Path, PathBuf};
use std::process::Command;

use conclave_prerequisites::{has, has_programs};

/// The paths where Linux distributions install the module.
const MODULES: [&str; 4] = [
    "/usr/lib/softhsm/libsofthsm2.so",
    "/usr/lib/x86_64-linux-gnu/softhsm/libsofthsm2.so",
    "/usr/lib/aarch64-linux-gnu/softhsm/libsofthsm2.so",
    "/usr/lib64/pkcs11/libsofthsm2.so",
];

/// The path of SoftHSM's module. Without root, `.ci/run` unpacks SoftHSM into a prefix on the `PATH`.
///
/// # Panics
/// If SoftHSM is not installed. `.ci/run` installs SoftHSM.
pub fn module() -> PathBuf {
    find_module().expect("SoftHSM 2 is needed (Debian: apt-get install softhsm2)")
}

/// Returns `false`, and reports the skipped test, if SoftHSM is not installed.
pub fn ready() -> bool {
    has("SoftHSM", find_module().is_some()) && has_programs(&["softhsm2-util"])
}

fn find_module() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    MODULES
        .iter()
        .map(PathBuf::from)
        .chain(std::env::split_paths(&path).map(|bin| bin.join("../lib/softhsm/libsofthsm2.so")))
        .find(|path| path.exists())
}

/// A token store: a configuration file for `SOFTHSM2_CONF`, and a token directory.
#[derive(Debug)]
pub struct SoftHsm {
    dir: PathBuf,
}

impl SoftHsm {
    /// Creates an empty store in an existing directory.
    ///
    /// # Panics
    /// If the directory cannot be written.
    pub fn create(dir: &Path) -> Self {
        let hsm = Self { dir: dir.to_owned() };
        std::fs::create_dir_all(hsm.tokens()).expect("the directory can be written");
        let text = format!(
            "directories.tokendir = {}\nobjectstore.backend = file\nlog.level = ERROR\nslots.removable = false\n",
            hsm.tokens().display()
        );
        std::fs::write(hsm.configuration(), text).expect("the directory can be written");
        hsm
    }

    /// Opens an existing store.
    pub fn open(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// The value of `SOFTHSM2_CONF` for processes that use the store.
    pub fn configuration(&self) -> PathBuf {
        self.dir.join("softhsm2.conf")
    }

    /// Creates a token.
    ///
    /// # Panics
    /// If `softhsm2-util` fails.
    pub fn add_token(&self, label: &str, pin: &str) {
        let output = Command::new("softhsm2-util")
            .args([
                "--init-token",
                "--free",
                "--label",
                label,
                "--pin",
                pin,
                "--so-pin",
                "87654321",
            ])
            .arg("--module")
            .arg(module())
            .env("SOFTHSM2_CONF", self.configuration())
            .output()
            .expect("SoftHSM 2 is needed (Debian: apt-get install softhsm2)");
        assert!(output.status.success(), "{output:?}");
        for (file, copy) in self.token_files() {
            std::fs::copy(file, copy).expect("the directory can be written");
        }
    }

    /// Lets the tokens survive the death of their user, as a real HSM does. At each login, SoftHSM
    /// empties the file with the label and the PINs, and writes the same values again. A kill in
    /// between loses the token. Keys have their own files, and stay as they are.
    ///
    /// # Panics
    /// If the directory cannot be written.
    pub fn repair_tokens(&self) {
        for (file, copy) in self.token_files() {
            if file.metadata().is_ok_and(|file| file.len() == 0) {
                std::fs::copy(copy, file).expect("the directory can be written");
            }
        }
    }

    /// Removes all tokens, so the module finds no token.
    ///
    /// # Panics
    /// If the tokens cannot be moved.
    pub fn remove_tokens(&self) {
        move_all(&self.tokens(), &self.removed_tokens());
    }

    /// Restores the removed tokens.
    ///
    /// # Panics
    /// If the tokens cannot be moved.
    pub fn restore_tokens(&self) {
        move_all(&self.removed_tokens(), &self.tokens());
    }

    /// Simulates the loss of the whole HSM: even `C_Initialize` fails.
    ///
    /// # Panics
    /// If the HSM is already disconnected.
    pub fn disconnect(&self) {
        std::fs::rename(self.tokens(), self.dir.join("away")).expect("the HSM is connected");
    }

    /// Undoes [`SoftHsm::disconnect`].
    ///
    /// # Panics
    /// If the HSM is not disconnected.
    pub fn reconnect(&self) {
        std::fs::rename(self.dir.join("away"), self.tokens()).expect("the HSM is disconnected");
    }

    fn tokens(&self) -> PathBuf {
        self.dir.join("tokens")
    }

    /// The main file of each token, and the place of its copy.
    fn token_files(&self) -> impl Iterator<Item = (PathBuf, PathBuf)> {
        let tokens = std::fs::read_dir(self.tokens()).expect("the HSM is connected");
        tokens.map(|token| token.expect("the directory can be read")).map(|token| {
            let copy = self.dir.join(token.file_name()).with_extension("copy");
            (token.path().join("token.object"), copy)
        })
    }

    fn removed_tokens(&self) -> PathBuf {
        self.dir.join("tokens-taken-out")
    }
}

fn move_all(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("the directory can be written");
    for entry in std::fs::read_dir(from).expect("the directory can be read") {
        let entry = entry.expect("the directory can be read");
        std::fs::rename(entry.path(), to.join(entry.file_name())).expect("the token can be moved");
    }
}
