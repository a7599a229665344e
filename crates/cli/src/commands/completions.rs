//! `conclave completions`: prints a shell completion script.

use clap::{Args, Command, ValueEnum};
use clap_complete::{Shell, generate};

use crate::{error::CliError, files};

#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// The shell.
    #[arg(value_enum)]
    shell: ShellName,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ShellName {
    Bash,
    Zsh,
    Fish,
}

/// Prints the completion script for the command tree `root`.
pub(crate) fn run(args: &CompletionsArgs, mut root: Command) -> Result<(), CliError> {
    let shell = match args.shell {
        ShellName::Bash => Shell::Bash,
        ShellName::Zsh => Shell::Zsh,
        ShellName::Fish => Shell::Fish,
    };
    let mut script = Vec::new();
    generate(shell, &mut root, "conclave", &mut script);
    files::write_output(None, &script, files::PUBLIC)
}
