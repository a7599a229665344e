//! `conclave hsm check`: tries a PKCS#11 token on this machine, without a cluster.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use conclave_hsm::{IvSource, PinSource, Settings, TokenCheck, check_token};
use conclave_kms::key_stores::StoreName;
use conclave_server::Config;
use rustix::process::{Signal, getpid, kill_process};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use super::check_store;
use super::token_args::{TokenArgs, usage};
use crate::{
    app::App,
    error::CliError,
    output::{lines, printable},
};

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// A node's configuration with a section `[seal.pkcs11]`, or with the section of --store.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Examine the objects of this key store instead, and create nothing.
    #[arg(long, value_name = "NAME", conflicts_with = "module", value_parser = StoreName::parse)]
    store: Option<StoreName>,
    #[command(flatten)]
    token: TokenArgs,
    /// With --module: who chooses the initialization vector of AES-GCM. The default is the node.
    #[arg(long, value_enum, conflicts_with = "config")]
    iv: Option<Iv>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Iv {
    Node,
    Token,
}

pub(super) async fn run(app: &App, args: CheckArgs) -> Result<(), CliError> {
    if let (Some(config), Some(store)) = (&args.config, &args.store) {
        return check_store::run(app, config, store, &args.token).await;
    }
    let settings = args.into_settings()?;
    // With handlers, these signals do not end the command before the key is destroyed.
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
        let _ = signal(kind).map_err(CliError::Runtime)?;
    }
    let spinner = app.spinner("checking the token; a new RSA key can take minutes");
    let check = check_token(&settings).await;
    spinner.finish_and_clear();
    let result = show(app, &check);
    if check.has_hanging_call {
        // A normal exit runs the module's destructors, which could deadlock with the call.
        if let Err(error) = &result {
            let _ = error.report(app.output());
        }
        let _ = kill_process(getpid(), Signal::KILL);
    }
    result
}

impl CheckArgs {
    fn into_settings(self) -> Result<Settings, CliError> {
        let pin = self.token.pin()?;
        if let Some(path) = self.config {
            let config = Config::load(&path).map_err(|error| usage(&error.to_string()))?;
            let missing = format!(
                "{} has no section [seal.pkcs11]; add the section, or give --module",
                path.display()
            );
            let settings = config.seal.pkcs11.ok_or_else(|| usage(&missing))?;
            let pin = pin.unwrap_or(settings.pin);
            if matches!(pin, PinSource::Credential(_)) && pin.read().is_err() {
                return Err(usage(&format!(
                    "only the service can read {pin}; give the PIN with --pin-file or --pin-env"
                )));
            }
            return Ok(Settings { pin, ..settings });
        }
        let iv = match self.iv {
            None | Some(Iv::Node) => IvSource::Node,
            Some(Iv::Token) => IvSource::Token,
        };
        self.token.into_settings(iv)
    }
}

/// Prints the steps, and fails with the first error.
fn show(app: &App, check: &TokenCheck) -> Result<(), CliError> {
    let failure = check.steps.iter().find_map(|(name, error)| Some((name, error.as_ref()?)));
    let steps = check.steps.iter().map(|(name, error)| {
        json!({ "name": name, "passed": error.is_none(), "error": error.as_ref().map(ToString::to_string) })
    });
    let token = check.token.as_ref().map(|(token, _)| {
        json!({ "label": token.label, "serial": token.serial, "manufacturer": token.manufacturer, "model": token.model })
    });
    let result = json!({
        "usable": failure.is_none(),
        "token": token,
        "mechanism": check.token.as_ref().map(|(_, mechanism)| mechanism.to_string()),
        "steps": steps.collect::<Vec<_>>(),
        "leftover_key": check.leftover_key.as_ref().map(ToString::to_string),
    });
    app.show(&result, |out| {
        if let Some((token, mechanism)) = &check.token {
            write!(
                out,
                "{}",
                lines([("token", token.to_string()), ("mechanism", mechanism.to_string())])
            )?;
        }
        for (name, error) in &check.steps {
            writeln!(out, "{:6} {name}", if error.is_none() { "ok" } else { "FAILED" })?;
        }
        match failure {
            None => writeln!(out, "The token can protect a node's share."),
            Some(_) => Ok(()),
        }
    })?;
    let Some((step, error)) = failure else { return Ok(()) };
    let mut message = printable(&format!("the step {step} failed: {error}"));
    if let Some(label) = &check.leftover_key {
        message += &format!(
            ". The key {label} may still be in the token; delete it with the vendor's tool"
        );
    }
    Err(CliError::NotDone(message))
}
