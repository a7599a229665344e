//! `conclave server`: runs a node, implemented in `conclave-server`.

use std::path::PathBuf;

use clap::Args;
use conclave_server::{CheckedConfig, StartError};
use rustix::process::{Signal, getppid, set_parent_process_death_signal};
use serde_json::json;

use crate::{app::App, error::CliError, expired_node::advise_start, output::printable};

#[derive(Debug, Args)]
pub(crate) struct ServerArgs {
    /// The node's configuration.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Only check the configuration and the files that it names. Safe beside a running node.
    #[arg(long)]
    check: bool,
    /// With --check: exit with 1 after warnings too.
    #[arg(long, requires = "check")]
    strict: bool,
    /// Exit when the parent process exits or crashes. Used by `conclave dev`.
    #[arg(long, value_name = "PID", hide = true)]
    die_with_parent: Option<i32>,
    /// Take the sections [key_stores.NAME] from this file. Used by `conclave drill restore`.
    #[arg(long, value_name = "FILE", hide = true, conflicts_with = "check")]
    key_stores: Option<PathBuf>,
}

pub(crate) fn run(app: &App, args: &ServerArgs) -> Result<(), CliError> {
    if args.check {
        return check(app, args);
    }
    if let Some(parent) = args.die_with_parent {
        set_parent_process_death_signal(Some(Signal::KILL)).map_err(|error| {
            CliError::Server(format!("cannot set the parent-death signal: {error}"))
        })?;
        // The parent may have exited before the death signal was set.
        if getppid().map(|pid| pid.as_raw_nonzero().get()) != Some(parent) {
            return Err(CliError::Server("the parent process has already exited".to_owned()));
        }
    }
    let commit = env!("CONCLAVE_BUILD_COMMIT");
    let ended = match &args.key_stores {
        Some(file) => conclave_server::run_with_key_stores(&args.config, commit, file),
        None => conclave_server::run(&args.config, commit),
    };
    ended.map_err(|error| explain(&error))
}

fn check(app: &App, args: &ServerArgs) -> Result<(), CliError> {
    let checked = conclave_server::check_config(&args.config);
    let CheckedConfig { node, warnings } = checked.map_err(|error| explain(&error))?;
    let lines: Vec<String> =
        warnings.iter().map(|(key, text)| printable(&format!("{key}: {text}"))).collect();
    if args.strict && !lines.is_empty() {
        return Err(CliError::Server(lines.join("\n")));
    }
    let listed: Vec<_> =
        warnings.iter().map(|(key, text)| json!({ "setting": key, "message": text })).collect();
    app.show(&json!({ "valid": true, "node": node, "warnings": listed }), |out| {
        lines.iter().try_for_each(|line| writeln!(out, "warning: {line}"))?;
        let rest = if lines.is_empty() { "" } else { ", apart from the warnings" };
        writeln!(
            out,
            "{} is a valid configuration for the node {node}{rest}",
            args.config.display()
        )
    })
}

fn explain(error: &StartError) -> CliError {
    let expired = match error {
        StartError::NodeTls(error) => error.expired_certificate(),
        _ => None,
    };
    CliError::Server(match expired {
        Some(expired) => format!("{error}\n{}", advise_start(expired)),
        None => error.to_string(),
    })
}
