//! The console of `conclave dev`: a child process with the variables of the throw-away cluster.

use std::env;
use std::io::Write;
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use super::layout::Layout;
use super::shell::Environment;
use crate::{error::CliError, output::stderr};

/// Makes a backup, as the operators of a new cluster do. Otherwise the first screen would ask for one.
pub(super) async fn back_up(layout: &Layout) -> Result<(), CliError> {
    let mut command = conclave(&layout.environment())?;
    command.args(["backup", "create", "--to"]).arg(layout.backup_dir());
    command.stdin(Stdio::null()).stdout(Stdio::null());
    // The cluster serves anyway, and the console names what is missing.
    if !command.status().await.map_err(CliError::Runtime)?.success() {
        let _ = writeln!(stderr(), "conclave dev: Could not make a backup; see the error above.");
    }
    Ok(())
}

/// Prints the link, and opens it on a desktop. The console ends when the result is dropped.
pub(super) async fn start(dir: &Path, environment: &Environment) -> Result<Child, CliError> {
    let mut command = conclave(environment)?;
    command.args(["console", "--until-stdin-ends", "--output=json", "--report-dir"]).arg(dir);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().map_err(CliError::Runtime)?;
    let output = BufReader::new(child.stdout.take().expect("the output is piped"));
    let line = output.lines().next_line().await.map_err(CliError::Runtime)?;
    let printed: Value = serde_json::from_str(&line.unwrap_or_default()).unwrap_or_default();
    let failed = || CliError::Server("the console did not start; see its error above".to_owned());
    let link = printed["url"].as_str().ok_or_else(failed)?;
    let _ = writeln!(stderr(), "conclave dev: The console's link works once: {link}");
    if ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| env::var_os(name).is_some()) {
        // Other users can read the arguments of a process, so only a throw-away link goes there.
        // Without xdg-open, the printed link remains.
        let mut opener = Command::new("xdg-open");
        opener.arg(link).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let _ = opener.process_group(0).spawn();
    }
    Ok(child)
}

/// This program, without the user's own variables, which could lead it to a real cluster.
fn conclave(environment: &Environment) -> Result<Command, CliError> {
    let mut command = Command::new(env::current_exe().map_err(CliError::Runtime)?);
    command.env_clear().envs(&environment.set).kill_on_drop(true);
    Ok(command)
}
