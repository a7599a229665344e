//! `conclave hsm`: tries a PKCS#11 token on this machine, without a cluster.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use conclave_hsm::{IvSource, PinSource, Settings, TokenCheck, TokenSelector, check_token};
use conclave_server::Config;
use rustix::process::{Signal, getpid, kill_process};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use crate::{
    app::App,
    error::CliError,
    output::{lines, printable},
};

#[derive(Debug, Subcommand)]
pub(crate) enum HsmCommand {
    /// Try whether a token can protect a node's share, and name what the token lacks.
    ///
    /// Logs in, wraps and unwraps a random secret with a throw-away key, and destroys the key.
    /// Other keys are not touched. A wrong PIN costs one of the token's tries. Run the command as
    /// the node's user, with the environment variables of the vendor's module.
    Check(CheckArgs),
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("source").required(true).args(["config", "module"])))]
#[command(group(ArgGroup::new("token").conflicts_with("config")))]
#[command(group(ArgGroup::new("pin")))]
pub(crate) struct CheckArgs {
    /// A node's configuration with a section `[seal.pkcs11]`.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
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
    /// A file with the user PIN. Replaces the PIN source of --config.
    #[arg(long, value_name = "FILE", group = "pin")]
    pin_file: Option<PathBuf>,
    /// The name of an environment variable with the user PIN. Replaces the PIN source of --config.
    #[arg(long, value_name = "NAME", group = "pin")]
    pin_env: Option<String>,
    /// With --module: who chooses the initialization vector of AES-GCM. The default is the node.
    #[arg(long, value_enum, conflicts_with = "config")]
    iv: Option<Iv>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Iv {
    Node,
    Token,
}

pub(crate) async fn run(app: &App, command: HsmCommand) -> Result<(), CliError> {
    let HsmCommand::Check(args) = command;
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
        let pin = match (self.pin_file, self.pin_env) {
            (Some(path), _) => Some(PinSource::File(path)),
            // An error must not repeat the value, which may be the PIN itself by mistake.
            (_, Some(name)) if std::env::var_os(&name).is_none() => {
                return Err(usage(
                    "--pin-env takes the name of a variable that is set, not the PIN",
                ));
            }
            (_, name) => name.map(PinSource::Env),
        };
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
        let iv = match self.iv {
            None | Some(Iv::Node) => IvSource::Node,
            Some(Iv::Token) => IvSource::Token,
        };
        Ok(Settings { module, token, pin, iv })
    }
}

fn usage(message: &str) -> CliError {
    CliError::Usage(message.lines().map(printable).collect::<Vec<_>>().join("\n"))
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
