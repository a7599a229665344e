//! Runs systemctl and other commands on a machine, and keeps their output away from the session's.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::commands::cluster::machine::failed;
use crate::error::CliError;

/// Returns the standard output. An error has the message of the command.
pub(super) fn run(command: &mut Command, input: &str) -> Result<String, CliError> {
    let program = Path::new(command.get_program()).to_owned();
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(failed("run", &program))?;
    if let Some(mut stdin) = child.stdin.take() {
        // A command that has ended early tells the reason itself.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output().map_err(failed("run", &program))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let report = serde_json::from_slice::<Value>(&output.stderr).unwrap_or_default();
    let text = String::from_utf8_lossy(&output.stderr);
    Err(CliError::NotDone(match report["error"]["message"].as_str().unwrap_or(text.trim()) {
        "" => format!("{} has ended with {}", program.display(), output.status),
        message => message.to_owned(),
    }))
}

/// Makes `command`, which runs this program, report in JSON and ignore the caller's settings.
pub(super) fn conclave(mut command: Command, words: &[&str]) -> Command {
    let names = std::env::vars_os().map(|(name, _)| name);
    for name in names.filter(|name| {
        ["CONCLAVE_", "AWS_"].iter().any(|it| name.as_encoded_bytes().starts_with(it.as_bytes()))
    }) {
        command.env_remove(name);
    }
    command.current_dir("/").args(["--output", "json"]).args(words);
    command
}

pub(super) fn require_systemd() -> Result<(), CliError> {
    let unit = || systemctl(&["cat", "conclave"]);
    match Path::new("/run/systemd/system").is_dir() {
        true => unit().map_err(|_| "has no unit conclave.service; install the .deb or the .rpm"),
        false => Err("does not run systemd; see guides/start-by-hand.md"),
    }
    .map_err(|problem| CliError::NotDone(format!("this machine {problem}")))
}

pub(super) fn systemctl(words: &[&str]) -> Result<(), CliError> {
    run(Command::new("systemctl").args(words), "").map(drop)
}

/// A property such as `ActiveState`.
fn read_property(unit: &str, name: &str) -> Result<String, CliError> {
    let words = ["show", "--value", "--property", name, unit];
    Ok(run(Command::new("systemctl").args(words), "")?.trim().to_owned())
}

pub(super) fn is_enabled(unit: &str) -> Result<bool, CliError> {
    Ok(read_property(unit, "UnitFileState")? == "enabled")
}

/// Whether the service is past its start.
pub(super) fn is_running(unit: &str) -> Result<bool, CliError> {
    Ok(matches!(read_property(unit, "ActiveState")?.as_str(), "active" | "reloading"))
}

/// An error has the end of the service's log.
pub(super) fn enable_and_restart(unit: &str) -> Result<(), CliError> {
    systemctl(&["enable", "--quiet", unit])?;
    systemctl(&["restart", unit]).map_err(|_| {
        let words = ["--unit", unit, "--lines", "8", "--output", "cat", "--no-pager"];
        let log = run(Command::new("journalctl").args(words), "").unwrap_or_default();
        CliError::NotDone(format!("{unit}.service does not start. Its log ends with:\n{log}"))
    })
}
