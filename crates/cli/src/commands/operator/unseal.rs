//! `conclave operator unseal`: submits operator shares to one node.
//!
//! *Operator shares* are the Shamir shares that people hold. The command encrypts the shares to
//! `start_key`, the verified public key of the node's process. The node reports its state:
//!
//! 1. `sealed`: the node has too few operator shares to decrypt its own share of the root key.
//! 2. `share-ready`: the node has its own share, and waits for the shares of other nodes.
//! 3. `open`: the node has the root key and serves.

use std::path::PathBuf;

use conclave_client::{Client, ClientError};
use conclave_proto::NodeState;
use conclave_proto::v1::UnsealProgress;
use serde_json::json;

use super::clock_warning::warn_of_wrong_clock;
use super::shares::{TYPING_ERRORS_MAX, prompt_for_share, read_shares};
use crate::{
    app::App,
    error::CliError,
    output::{printable, with_meta},
    start_codes::StartKey,
};

pub(super) async fn run(
    app: &App,
    client: &Client,
    start_key: &StartKey,
    share_files: &[PathBuf],
) -> Result<(), CliError> {
    let endpoints = client.endpoints().len();
    if endpoints > 1 {
        app.print_warning(&format!(
            "Only the first of {endpoints} endpoints gets the shares. To unseal every sealed node, add --all."
        ));
    }
    warn_of_wrong_clock(app, client, share_files.is_empty()).await;
    let reply = if share_files.is_empty() {
        prompt_for_shares(app, client, start_key).await?
    } else {
        app.wait("unsealing", start_key.unseal(client, &read_shares(share_files)?)).await?
    };
    let UnsealProgress { state, progress, threshold } = &reply.value;
    let json = json!({ "state": state, "progress": progress, "threshold": threshold });
    app.show(&with_meta(json, &reply), |out| {
        let node = &reply.endpoint;
        match NodeState::parse(state) {
            Some(NodeState::Sealed) => writeln!(
                out,
                "{node}: sealed, {progress} of {threshold} operator shares given\n\
                 Next: submit more shares; the node keeps the earlier shares in memory"
            ),
            Some(NodeState::ShareReady) => writeln!(
                out,
                "{node}: share-ready\n\
                 The node opens as soon as enough other nodes are unsealed too; see `conclave status`"
            ),
            _ => writeln!(out, "{node}: {}", printable(state)),
        }
    })
}

async fn prompt_for_shares(
    app: &App,
    client: &Client,
    start_key: &StartKey,
) -> Result<conclave_client::Reply<UnsealProgress>, CliError> {
    let mut errors = 0;
    let mut given = 0;
    loop {
        let typed = prompt_for_share(given + 1)?;
        if typed.is_empty() {
            return Err(CliError::NotDone(format!(
                "stopped after {given} shares; the node keeps them in memory until it stops"
            )));
        }
        match app.wait("unsealing", start_key.unseal(client, &[typed])).await {
            Ok(reply) if reply.value.is_in(NodeState::Sealed) => {
                let UnsealProgress { progress, threshold, .. } = reply.value;
                given = progress;
                app.print_note(&format!("{progress} of {threshold} shares"));
            }
            Ok(reply) => return Ok(reply),
            Err(CliError::Client(error @ ClientError::Refused(_)))
                if errors < TYPING_ERRORS_MAX =>
            {
                errors += 1;
                app.print_note(&format!("{error}; try again, or press Enter to stop"));
            }
            Err(error) => return Err(error),
        }
    }
}
