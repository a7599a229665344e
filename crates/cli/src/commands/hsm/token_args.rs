//! The flags that name a token of this machine and its PIN.

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use conclave_crypto::Secret;
use conclave_hsm::{IvSource, PIN_LEN_MAX, PinError, PinSource, Settings, TokenSelector};
use conclave_key_store::StoreSettings;
use conclave_kms::key_stores::StoreName;
use conclave_server::read_key_stores_file;

use crate::{error::CliError, output::printable};

// The command that flattens these flags also has `--config`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("source").required(true).args(["config", "module"])))]
#[command(group(ArgGroup::new("token").conflicts_with("config")))]
#[command(group(ArgGroup::new("pin")))]
pub(super) struct TokenArgs {
    /// The vendor's PKCS#11 library, in place of --config.
    #[arg(long, value_name = "FILE", requires = "token", requires = "pin")]
    module: Option<PathBuf>,
    /// With --module: the token's label.
    #[arg(long, value_name = "LABEL", group = "token")]
    token_label: Option<String>,
    /// With --module: the token's serial number.
    #[arg(long, value_name = "SERIAL", group = "token")]
    token_serial: Option<String>,
    /// With --module: the token's slot.
    #[arg(long, value_name = "ID", group = "token")]
    slot: Option<u64>,
    /// A file with the user PIN. Replaces any PIN source of --config.
    #[arg(long, value_name = "FILE", group = "pin")]
    pin_file: Option<PathBuf>,
    /// The name of an environment variable with the user PIN. Replaces any PIN source of --config.
    #[arg(long, value_name = "NAME", group = "pin")]
    pin_env: Option<String>,
}

impl TokenArgs {
    pub(super) fn pin(&self) -> Result<Option<PinSource>, CliError> {
        match (&self.pin_file, &self.pin_env) {
            (Some(path), _) => Ok(Some(PinSource::File(path.clone()))),
            // An error must not repeat the value, which may be the PIN itself by mistake.
            (_, Some(name)) if std::env::var_os(name).is_none() => {
                Err(usage("--pin-env takes the name of a variable that is set, not the PIN"))
            }
            (_, name) => Ok(name.clone().map(PinSource::Env)),
        }
    }

    /// The PIN of a key store, which no configuration has.
    pub(super) fn require_pin(&self) -> Result<PinSource, CliError> {
        self.pin()?.ok_or_else(|| usage("give the token's PIN with --pin-file or --pin-env"))
    }

    /// The settings from `--module` and its flags.
    pub(super) fn into_settings(self, iv: IvSource) -> Result<Settings, CliError> {
        let pin = self.pin()?;
        let token = (self.token_label.map(TokenSelector::Label))
            .or(self.token_serial.map(TokenSelector::Serial))
            .or(self.slot.map(TokenSelector::Slot));
        let (Some(module), Some(token), Some(pin)) = (self.module, token, pin) else {
            return Err(usage("give --config, or --module with a token and a PIN"));
        };
        // The dynamic loader would resolve a bare name through its own search path.
        let module = std::path::absolute(&module).map_err(|source| CliError::File {
            verb: "read",
            path: module,
            source,
        })?;
        Ok(Settings { module, token, pin, iv })
    }
}

/// Reads the section `[key_stores.NAME]` of a file.
pub(super) fn read_store(path: &Path, name: &StoreName) -> Result<StoreSettings, CliError> {
    let stores = read_key_stores_file(path).map_err(|error| usage(&error.to_string()))?;
    let missing = || usage(&format!("{} has no section [key_stores.{name}]", path.display()));
    stores.into_iter().find(|store| store.name == *name).ok_or_else(missing)
}

/// Reads a PIN. The errors of `PinSource` itself would name the settings of the seal.
pub(super) fn read_pin(source: &PinSource) -> Result<Secret, CliError> {
    source.read().map_err(|error| {
        usage(&match error {
            PinError::Read { reason, .. } => format!("cannot read the PIN from {source}: {reason}"),
            PinError::Length { .. } | PinError::NotInEnvironment { .. } => {
                format!("{source} must have a PIN of 1 to {PIN_LEN_MAX} bytes")
            }
            other => other.to_string(),
        })
    })
}

pub(super) fn usage(message: &str) -> CliError {
    CliError::Usage(message.lines().map(printable).collect::<Vec<_>>().join("\n"))
}
