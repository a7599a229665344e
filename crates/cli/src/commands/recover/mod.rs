//! `conclave recover`: builds a data directory from one disk or a snapshot, after the permanent
//! loss of a majority. The first two commands work offline.
//!
//! 1. `inspect` shows the state in the source and the losses of a recovery.
//! 2. `begin` writes a data directory in which a single node is the whole *domain* (the Raft group
//!    with its keys). The directory holds no share of the root key.
//! 3. The operator starts the node and runs `finish` with *operator shares*, the
//!    Shamir shares that people hold. The node then decrypts and replaces the root key.
//! 4. After `begin --hold-clients`, `admit-clients` lets the applications in.

#[cfg(target_os = "linux")]
pub(crate) mod archived_changes;
#[cfg(target_os = "linux")]
pub(crate) mod journal_flags;
#[cfg(target_os = "linux")]
pub(crate) mod key_stores;
#[cfg(target_os = "linux")]
mod offline;
#[cfg(target_os = "linux")]
pub(crate) mod saved_keys;
#[cfg(target_os = "linux")]
pub(crate) mod serving;

use clap::Subcommand;
use conclave_proto::v1::AdmitClientsRequest;
use serde_json::json;

#[cfg(target_os = "linux")]
pub(crate) use self::offline::{
    RecoveryFlags, confirm, created_json, describe_lost_audit, to_json, write_next_steps,
};
use crate::commands::operator::{self, OperatorCommand, RecoverArgs};
use crate::{app::App, error::CliError, output::with_meta};

#[derive(Debug, Subcommand)]
pub(crate) enum RecoverCommand {
    /// Show the state on a disk or in a snapshot, and the losses of a recovery.
    #[cfg(target_os = "linux")]
    Inspect(offline::SourceArgs),
    /// Create the data directory for a new single-node cluster. The source is not modified.
    #[cfg(target_os = "linux")]
    Begin(offline::BeginArgs),
    /// Open the started node, after `recover begin`, `backup restore` or `standby promote`.
    Finish(RecoverArgs),
    /// End the hold from --hold-clients, once you have repaired the undone changes.
    AdmitClients,
}

pub(crate) async fn run(app: &App, command: RecoverCommand) -> Result<(), CliError> {
    match command {
        #[cfg(target_os = "linux")]
        RecoverCommand::Inspect(args) => offline::show_source(app, &args).await,
        #[cfg(target_os = "linux")]
        RecoverCommand::Begin(args) => offline::begin(app, &args).await,
        // The node knows whether it was recovered, so the call is the same as for a lost HSM.
        RecoverCommand::Finish(args) => operator::run(app, OperatorCommand::Recover(args)).await,
        RecoverCommand::AdmitClients => admit_clients(app).await,
    }
}

async fn admit_clients(app: &App) -> Result<(), CliError> {
    let client = app.client()?;
    let reply = app.wait("admitting clients", client.admit_clients(AdmitClientsRequest {})).await?;
    let was_held = reply.value.was_held;
    app.show(&with_meta(json!({ "was_held": was_held }), &reply), |out| match was_held {
        true => writeln!(out, "The hold has ended: all clients get through again."),
        false => writeln!(out, "There is no hold: all clients get through."),
    })
}
