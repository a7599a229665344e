//! `conclave operator unseal --all`: submits operator shares to all sealed nodes at once.
//!
//! Each node gets the shares only after the check of its *start code*, and encrypted to its own
//! process, as with a single node. The failure of one node does not stop the other nodes.

use std::path::PathBuf;

use conclave_client::{Client, Endpoint};
use conclave_proto::NodeState;
use conclave_proto::v1::{Finding, FindingKind, NodeStatus, StatusRequest, UnsealProgress};
use futures::future::join_all;
use serde::Serialize;
use serde_json::json;
use zeroize::Zeroizing;

use super::clock_warning::warn_of_wrong_clock;
use super::shares::read_or_prompt;
use crate::{
    app::App,
    error::CliError,
    output::{or_dash, table},
    start_codes::StartCodes,
};

const FAILED: &str = "failed";

#[derive(Serialize)]
struct NodeResult {
    /// The name in the node's certificate. Empty if the endpoint does not answer.
    node: String,
    endpoint: String,
    /// The state of the node, `skipped` or `failed`.
    state: String,
    detail: String,
}

pub(super) async fn run(
    app: &App,
    share_files: &[PathBuf],
    start_codes: &StartCodes,
) -> Result<(), CliError> {
    let names: Vec<String> = start_codes.all().keys().map(ToString::to_string).collect();
    if names.is_empty() {
        let problem = "no start code is known here; read the code on the machine of each node, and give --start-code NAME=CODE";
        return Err(CliError::Usage(problem.to_owned()));
    }
    let client = app.client()?;
    let pinned: Vec<_> = client.endpoints().map(|it| client.at(it)).collect::<Result<_, _>>()?;
    join_all(pinned.iter().map(|node| warn_of_wrong_clock(app, node, share_files.is_empty())))
        .await;
    let shares = read_or_prompt(app, share_files)?;
    let at = async |endpoint: &Endpoint| {
        let mut node = String::new();
        let unsealed = async {
            let client = client.at(endpoint)?.with_retries(true);
            node = client.fetch_node_name().await?;
            match names.contains(&node) {
                true => unseal(&client, start_codes, &shares).await,
                false => Ok(("skipped".to_owned(), "no start code was given".to_owned())),
            }
        };
        let (state, detail) =
            unsealed.await.unwrap_or_else(|error| (FAILED.to_owned(), error.to_string()));
        NodeResult { node, endpoint: endpoint.to_string(), state, detail }
    };
    let mut results = app.wait("unsealing", join_all(client.endpoints().map(at))).await;
    for node in names {
        if results.iter().all(|result| result.node != node) {
            let detail = "no endpoint answers under this name; check --endpoints".to_owned();
            results.push(NodeResult {
                node,
                endpoint: String::new(),
                state: FAILED.to_owned(),
                detail,
            });
        }
    }
    app.show(&json!({ "nodes": results }), |out| {
        let row = |it: &NodeResult| {
            [&it.node, &it.endpoint, &it.state, &it.detail].map(|text| or_dash(text))
        };
        writeln!(
            out,
            "{}",
            table(["NODE", "ENDPOINT", "STATE", "DETAIL"], results.iter().map(row))
        )?;
        writeln!(out, "Next: check with `conclave status` that all nodes are open")
    })?;
    match results.iter().any(|result| result.state == FAILED) {
        true => Err(CliError::NotDone(
            "not all nodes got the shares; repeating the command is safe".to_owned(),
        )),
        false => Ok(()),
    }
}

/// Returns the state of the node and a remark. An open node gets shares only if it lacks a root key.
async fn unseal(
    client: &Client,
    start_codes: &StartCodes,
    shares: &[Zeroizing<String>],
) -> Result<(String, String), CliError> {
    let status =
        client.only_open().with_retries(false).status(StatusRequest { local_only: true }).await;
    let lacks_root = |it: &Finding| it.kind() == FindingKind::RootKeyMissing;
    let needs_nothing = |node: &NodeStatus| node.is_open() && !node.findings.iter().any(lacks_root);
    if status.is_ok_and(|reply| reply.value.nodes.iter().any(needs_nothing)) {
        return Ok(("open".to_owned(), "was open; no share was sent".to_owned()));
    }
    let start_key = start_codes.check(client).await?;
    let UnsealProgress { state, progress, threshold } =
        start_key.unseal(client, shares).await?.value;
    let detail = match NodeState::parse(&state) {
        Some(NodeState::Sealed) if progress > 0 => {
            format!("{progress} of {threshold} operator shares given")
        }
        Some(NodeState::ShareReady) => "opens together with the other nodes".to_owned(),
        _ => String::new(),
    };
    Ok((state, detail))
}
