//! Generates the key of the seal `file` on a node's machine, which the key never leaves.

#![expect(clippy::disallowed_methods, reason = "writes a new file seal key")]

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::Path;

use conclave_crypto::SystemEntropy;
use conclave_seal::FileKey;
use conclave_server::{Config, has_share_under_key_file};
use tempfile::NamedTempFile;

use super::machine::{Machine, failed};
use crate::commands::cluster_workspace::refuse;
use crate::{error::CliError, output::printable};

/// Like [`Machine::check_config`] for the file `candidate`, which contains `config`. If that names
/// a missing key file, the check uses a new key, which gets its name only after the check.
pub(super) fn check_and_provide(
    machine: &Machine,
    config: &Config,
    candidate: &Path,
) -> Result<Vec<String>, CliError> {
    let Some(path) = config.seal.key_file().filter(|path| is_missing(path)) else {
        return machine.check_config(candidate);
    };
    if has_share_under_key_file(config).map_err(|error| CliError::Server(error.to_string()))? {
        return Err(CliError::NotDone(printable(&format!(
            "the key file {} is missing, and no new key would open this node's share. Nothing was changed. Put the file back, or see `conclave doctor`",
            path.display()
        ))));
    }
    let dir = path.parent().unwrap_or(Path::new("."));
    let key = stage_key(machine, dir)?;
    let trial = with_key_file(&Config::read_text(candidate)?, key.path());
    let trial = machine.stage(&trial.map_err(|error| refuse(candidate, error))?)?;
    let warnings = machine.check_config(trial.path())?;
    key.persist_noclobber(path).map_err(|error| failed("write", path)(error.error))?;
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed("write", path))?;
    Ok(warnings)
}

/// A link without a target is not missing: its mount may come back.
fn is_missing(path: &Path) -> bool {
    path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

/// Writes a new key into a temporary file, which only the node's user can read.
fn stage_key(machine: &Machine, dir: &Path) -> Result<NamedTempFile, CliError> {
    let staged = tempfile::Builder::new().prefix(".new-").tempfile_in(dir);
    let mut staged = staged.map_err(failed("write to", dir))?;
    let text = FileKey::generate(&mut SystemEntropy).to_text();
    staged.write_all(text.as_bytes()).map_err(failed("write to", dir))?;
    machine.hand_over(staged.path())?;
    staged.as_file().sync_all().map_err(failed("write to", dir))?;
    Ok(staged)
}

fn with_key_file(config: &str, key_file: &Path) -> Result<String, &'static str> {
    let mut settings: toml::Table = config.parse().map_err(|_| "the configuration is not TOML")?;
    let seal = settings.get_mut("seal").and_then(toml::Value::as_table_mut);
    let seal = seal.ok_or("the configuration lacks [seal]")?;
    let mut section = toml::Table::new();
    section.insert("key_file".to_owned(), key_file.display().to_string().into());
    seal.insert("file".to_owned(), toml::Value::Table(section));
    Ok(settings.to_string())
}
