//! `conclave cluster request`: creates the private key of a node on its machine.

use std::path::Path;

use clap::Args;
use conclave_pki::{NodeName, create_request, create_request_for};
use serde_json::json;

use super::machine::{Machine, MachineArgs};
use crate::commands::cluster_workspace::refuse;
use crate::{app::App, error::CliError, files};

#[derive(Debug, Args)]
pub(crate) struct RequestArgs {
    /// The node's name in the description.
    name: NodeName,
    #[command(flatten)]
    machine: MachineArgs,
}

pub(super) fn run(app: &App, RequestArgs { name, machine }: &RequestArgs) -> Result<(), CliError> {
    let machine = Machine::open(machine)?;
    let key = machine.path(&format!("{name}.key"));
    let request = provide_key(&key)?;
    machine.hand_over(&key)?;
    let json = json!({ "node": name.as_ref(), "key": key, "request_pem": request });
    app.show(&json, |out| write!(out, "{request}"))
}

/// Creates a private key, unless the file exists. Returns a certificate request for the key.
pub(super) fn provide_key(key: &Path) -> Result<String, CliError> {
    if key.symlink_metadata().is_err() {
        create_request()?.key_pem.write_to(key)?;
    }
    create_request_for(&files::read_pem_text(key)?).map_err(|_| {
        refuse(key, "no usable private key; if nothing uses the file, move the file away")
    })
}
