//! `conclave hsm`: connects key stores to the cluster, and works on a token of this machine.

#[cfg(target_os = "linux")]
mod check;
#[cfg(target_os = "linux")]
mod check_store;
mod connect;
#[cfg(target_os = "linux")]
mod create_key;
mod disconnect;
pub(crate) mod node_checks;
#[cfg(target_os = "linux")]
mod pair_specs;
#[cfg(target_os = "linux")]
mod token_args;

use clap::Subcommand;

use crate::{app::App, error::CliError};

#[derive(Debug, Subcommand)]
pub(crate) enum HsmCommand {
    /// Try whether a token can protect a node's share, or examine a key store.
    ///
    /// Logs in, wraps and unwraps a random secret with a throw-away key, and destroys the key.
    /// Other keys are not touched. A wrong PIN costs one of the token's tries. Run the command as
    /// the node's user, with the environment variables of the vendor's module.
    #[cfg(target_os = "linux")]
    Check(check::CheckArgs),
    /// Create a secret or a signing pair for a key store, in a token of this machine.
    ///
    /// The object only signs, and cannot be read, extracted, modified, copied or destroyed. Nodes
    /// never create objects, so run this with the PIN of the HSM's administrator. It needs no cluster.
    #[cfg(target_os = "linux")]
    CreateKey(create_key::CreateKeyArgs),
    /// Connect a key store of the nodes' configuration, or give it a new PIN or default secret.
    ///
    /// Registers the store if it is new. A majority of the voters must have its default secret.
    /// The command is safe to repeat. A wrong PIN costs one of the token's tries.
    Connect(connect::ConnectArgs),
    /// Stop all keys of a key store at once, even those that you may not disable.
    ///
    /// The keys have the state Unavailable until `conclave hsm connect`. Nothing in the HSM changes.
    Disconnect(disconnect::DisconnectArgs),
}

pub(crate) async fn run(app: &App, command: HsmCommand) -> Result<(), CliError> {
    match command {
        #[cfg(target_os = "linux")]
        HsmCommand::Check(args) => check::run(app, args).await,
        #[cfg(target_os = "linux")]
        HsmCommand::CreateKey(args) => create_key::run(app, args).await,
        HsmCommand::Connect(args) => connect::run(app, args).await,
        HsmCommand::Disconnect(args) => disconnect::run(app, args).await,
    }
}
