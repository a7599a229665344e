//! Faulty disks and clocks for the tests and the fault harness. Needs root and the tools of `scripts/fault-tools`.

mod clock;
mod disk;

use std::process::Command;

use anyhow::{Context, Result, ensure};

pub use crate::clock::Clock;
pub use crate::disk::Disk;

/// Runs a command that must succeed, and returns its standard output.
pub fn output(command: &mut Command) -> Result<String> {
    let words: Vec<_> = std::iter::once(command.get_program()).chain(command.get_args()).collect();
    let name = words.join(" ".as_ref()).display().to_string();
    let done = command.output().with_context(|| format!("cannot run `{name}`"))?;
    ensure!(done.status.success(), "`{name}`: {}", String::from_utf8_lossy(&done.stderr).trim());
    Ok(String::from_utf8(done.stdout)?)
}
