//! `conclave upgrade`: shows and raises the *feature level*, which decides how old the version of a
//! node may be.

use clap::Subcommand;
use conclave_proto::v1::{NodeStatus, RaiseFeatureLevelRequest, StatusRequest, StatusResponse};
use serde_json::{Value, json};

use crate::{
    app::App,
    commands::status::state,
    error::CliError,
    output::{or_dash, table, with_meta},
};

#[derive(Debug, Subcommand)]
pub(crate) enum UpgradeCommand {
    /// Show the version of each node, and whether a downgrade is still possible.
    Status,
    /// Turn on the features of a new version, after every node runs that version.
    ///
    /// This step cannot be undone: a version that does not support LEVEL no longer starts.
    Finalize {
        /// The new feature level of the domain, as `conclave upgrade status` suggests. Levels in
        /// between are skipped.
        #[arg(value_parser = clap::value_parser!(u32).range(1..))]
        level: u32,
    },
}

pub(crate) async fn run(app: &App, command: UpgradeCommand) -> Result<(), CliError> {
    let client = app.client()?.only_open();
    match command {
        UpgradeCommand::Status => {
            let status = client.status(StatusRequest { local_only: false });
            show_status(app, &app.wait("waiting for the cluster", status).await?.value)
        }
        UpgradeCommand::Finalize { level } => {
            let raised = client.raise_feature_level(RaiseFeatureLevelRequest { level });
            let reply = app.wait("asking every member", raised).await?;
            app.show(&with_meta(json!({ "feature_level": level }), &reply), |out| {
                writeln!(out, "The domain has feature level {level}.")
            })
        }
    }
}

fn show_status(app: &App, status: &StatusResponse) -> Result<(), CliError> {
    let StatusResponse { feature_level, nodes, .. } = status;
    // Only an open node has proved its report.
    let is_known = nodes.iter().all(|node| node.state == "open");
    let common = nodes.iter().map(|node| node.feature_level).min().filter(|_| is_known);
    let next = common.filter(|common| common > feature_level);
    let listed: Vec<Value> = nodes.iter().map(node_json).collect();
    let json = json!({ "feature_level": feature_level, "can_finalize": next, "nodes": listed });
    app.show(&json, |out| {
        let rows = nodes.iter().map(|node| {
            let level = supported_level(node).map(|level| level.to_string()).unwrap_or_default();
            [node.id.clone(), state(node), or_dash(&node.version), or_dash(&level)]
        });
        writeln!(out, "{}", table(["NODE", "STATE", "VERSION", "SUPPORTS LEVEL"], rows))?;
        writeln!(out, "The domain has feature level {feature_level}.")?;
        writeln!(out, "A node can run any version that supports level {feature_level}.")?;
        match next {
            Some(next) => writeln!(
                out,
                "When you need no downgrade any more, run `conclave upgrade finalize {next}`."
            ),
            None if is_known => Ok(()),
            None => writeln!(out, "Open every node before you stop the next node."),
        }
    })
}

fn node_json(node: &NodeStatus) -> Value {
    json!({
        "id": node.id,
        "state": node.state,
        "version": node.version,
        "feature_level": supported_level(node),
    })
}

/// `None` if the node does not answer.
fn supported_level(node: &NodeStatus) -> Option<u32> {
    Some(node.feature_level).filter(|level| *level != 0)
}
