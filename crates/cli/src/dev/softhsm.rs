//! Creates SoftHSM tokens: one for each node with `--seal pkcs11`, and one for `--key-store`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::ValueEnum;
use conclave_pki::{write_private, write_public};

use super::shell::file_error;
use crate::error::CliError;

/// The paths of the SoftHSM module in common distributions.
const MODULES: [&str; 4] = [
    "/usr/lib/softhsm/libsofthsm2.so",
    "/usr/lib/x86_64-linux-gnu/softhsm/libsofthsm2.so",
    "/usr/lib/aarch64-linux-gnu/softhsm/libsofthsm2.so",
    "/usr/lib64/pkcs11/libsofthsm2.so",
];
/// The module of an installation under another prefix, relative to the directory with the programs.
const MODULE_FROM_BIN: &str = "../lib/softhsm/libsofthsm2.so";
const INSTALL: &str =
    "--seal pkcs11 and --key-store need SoftHSM 2; install it (Debian: apt-get install softhsm2)";

/// The key that encrypts a node's share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum DevSeal {
    /// A key restored from the operator shares.
    Operator,
    /// A key in a separate SoftHSM token for each node.
    Pkcs11,
    /// A key in a file beside each node's configuration.
    File,
}

/// The local SoftHSM installation.
#[derive(Clone)]
pub(super) struct SoftHsm {
    pub(super) module: PathBuf,
    /// The directory for all tokens. A process sees only one, and a node may need two tokens. By
    /// default, each token has its own.
    pub(super) shared_tokens: Option<PathBuf>,
}

/// The settings that connect a node to its HSM token.
pub(super) struct HsmTokenConfig {
    /// The value of `SOFTHSM2_CONF` for the node.
    pub(super) softhsm2_conf: PathBuf,
    pub(super) pin_file: PathBuf,
    /// The `[seal]` section of the node's configuration.
    pub(super) section: String,
}

impl SoftHsm {
    /// Locates the module and `softhsm2-util`. Writes no files.
    pub(super) fn find() -> Result<Self, CliError> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let beside_path = std::env::split_paths(&path).map(|bin| bin.join(MODULE_FROM_BIN));
        let mut candidates = MODULES.iter().map(PathBuf::from).chain(beside_path);
        let module = candidates.find(|path| path.is_absolute() && path.exists());
        let util = Command::new("softhsm2-util").arg("--version").output();
        match (module, util) {
            (Some(module), Ok(_)) => Ok(Self { module, shared_tokens: None }),
            _ => Err(CliError::Usage(INSTALL.to_owned())),
        }
    }

    /// Creates an HSM token, its configuration and its PIN file in a new directory.
    pub(super) fn create_token(&self, dir: &Path, label: &str) -> Result<HsmTokenConfig, CliError> {
        let tokens = self.shared_tokens.clone().unwrap_or_else(|| dir.join("tokens"));
        for path in [dir, &tokens] {
            fs::create_dir_all(path).map_err(|error| file_error("create", path, error))?;
        }
        let softhsm2_conf = dir.join("softhsm2.conf");
        let text = format!(
            "directories.tokendir = {}\nobjectstore.backend = file\nlog.level = ERROR\n",
            tokens.display()
        );
        write_public(&softhsm2_conf, text.as_bytes())?;
        let pin = uuid::Uuid::new_v4().simple().to_string();
        let pin_file = dir.join("pin");
        write_private(&pin_file, format!("{pin}\n").as_bytes())?;
        // The PINs are visible in the process list, which is acceptable for a throw-away token.
        let output = Command::new("softhsm2-util")
            .args(["--init-token", "--free", "--label", label, "--pin", &pin, "--so-pin", &pin])
            .arg("--module")
            .arg(&self.module)
            .env("SOFTHSM2_CONF", &softhsm2_conf)
            .output()
            .map_err(|source| CliError::File {
                verb: "run",
                path: "softhsm2-util".into(),
                source,
            })?;
        if !output.status.success() {
            let message = String::from_utf8_lossy(&output.stderr);
            return Err(CliError::NotDone(format!(
                "softhsm2-util cannot create the HSM token of {label}: {}",
                message.trim()
            )));
        }
        let section = format!(
            "\n[seal]\ntype = \"pkcs11\"\n\n[seal.pkcs11]\nmodule = {:?}\ntoken_label = {label:?}\npin_file = {pin_file:?}\n",
            self.module,
        );
        Ok(HsmTokenConfig { softhsm2_conf, pin_file, section })
    }
}
