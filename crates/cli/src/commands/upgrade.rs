//! `conclave upgrade`: shows and raises the *feature level*, which decides how old the version of a
//! node may be.

use std::io::{self, IsTerminal};

use clap::Subcommand;
use conclave_analysis::health::versions::is_development_build;
use conclave_client::Client;
use conclave_kms::access::deny_meaning;
use conclave_proto::v1::{
    NodeStatus, PolicyChange, RaiseFeatureLevelRequest, RaiseFeatureLevelResponse, StatusRequest,
    StatusResponse,
};
use serde_json::{Value, json};

use crate::{
    app::App,
    commands::status::state,
    error::CliError,
    output::{escaped, or_dash, table, with_meta},
};

#[derive(Debug, Subcommand)]
pub(crate) enum UpgradeCommand {
    /// Show the version of each node, and whether a downgrade is still possible.
    Status,
    /// Turn on the features of a new version, after every node runs that version.
    ///
    /// This step cannot be undone: a version that does not support LEVEL no longer starts.
    /// First lists the stored policy statements whose effect changes. If there are any, a terminal
    /// asks for confirmation.
    Finalize {
        /// The new feature level of the domain, as `conclave upgrade status` suggests. Levels in
        /// between are skipped.
        #[arg(value_parser = parse_level)]
        level: u32,
        /// Only list the policy statements whose effect would change.
        #[arg(long, conflicts_with = "yes")]
        dry_run: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

fn parse_level(text: &str) -> Result<u32, &'static str> {
    let level = text.parse().ok().filter(|level| *level > 0);
    level.ok_or("a feature level is a whole number from `conclave upgrade status`, not a version")
}

pub(crate) async fn run(app: &App, command: UpgradeCommand) -> Result<(), CliError> {
    let client = app.client()?.only_open();
    match command {
        UpgradeCommand::Status => {
            let status = client.status(StatusRequest { local_only: false });
            show_status(app, &app.wait("waiting for the cluster", status).await?.value)
        }
        UpgradeCommand::Finalize { level, dry_run, yes } => {
            let reader = app.client_without_request_id()?.only_open();
            let found = app.wait("reading the policies", find_changes(&reader, level)).await?;
            // A script has no terminal, and gets the list without a question.
            let asks =
                found.policy_change_count > 0 && !dry_run && !yes && io::stdin().is_terminal();
            app.show_for_review(&changes_text(&found, level), asks)?;
            if asks {
                app.confirm("Finalize the upgrade?")?;
            }
            let mut json = json!({
                "policy_changes": found.policy_changes.iter().map(change_json).collect::<Value>(),
                "policy_change_count": found.policy_change_count,
            });
            if dry_run {
                let count = found.policy_change_count;
                return app.show(&json, |out| {
                    writeln!(out, "Statements that would change: {count}. Nothing was changed.")
                });
            }
            let raised = client.raise_feature_level(RaiseFeatureLevelRequest { level, dry_run });
            let reply = app.wait("asking every member", raised).await?;
            json["feature_level"] = level.into();
            app.show(&with_meta(json, &reply), |out| {
                writeln!(out, "The domain has feature level {level}.")
            })
        }
    }
}

/// The stored statements whose effect changes at `level`.
async fn find_changes(client: &Client, level: u32) -> Result<RaiseFeatureLevelResponse, CliError> {
    let current = client.status(StatusRequest { local_only: true }).await?.value.feature_level;
    if deny_meaning(current) == deny_meaning(level.max(current)) {
        return Ok(RaiseFeatureLevelResponse::default());
    }
    // A version that ignores `dry_run` supports only level 1, and so refuses this request.
    Ok(client.raise_feature_level(RaiseFeatureLevelRequest { level, dry_run: true }).await?.value)
}

fn changes_text(found: &RaiseFeatureLevelResponse, level: u32) -> String {
    if found.policy_change_count == 0 {
        return String::new();
    }
    let mut text = format!("At feature level {level}, these statements deny more requests:\n");
    for PolicyChange { resource, policy, statement, also_denies } in &found.policy_changes {
        let line =
            format!("{resource}, policy {policy}, statement {statement}: also {also_denies}");
        text += &format!("  {}\n", escaped(&line));
    }
    match found.policy_change_count.saturating_sub(found.policy_changes.len() as u64) {
        0 => text,
        more => text + &format!("  and {more} more; see `conclave policy check --stored`\n"),
    }
}

fn change_json(change: &PolicyChange) -> Value {
    let PolicyChange { resource, policy, statement, also_denies } = change;
    json!({ "resource": resource, "policy": policy, "statement": statement, "also_denies": also_denies })
}

fn show_status(app: &App, status: &StatusResponse) -> Result<(), CliError> {
    let StatusResponse { feature_level, nodes, .. } = status;
    // Only an open node has proved its report.
    let is_known = nodes.iter().all(|node| node.is_open());
    let common = nodes.iter().map(|node| node.feature_level).min().filter(|_| is_known);
    let next = common.filter(|common| common > feature_level);
    let listed: Vec<Value> = nodes.iter().map(node_json).collect();
    let json = json!({ "feature_level": feature_level, "can_finalize": next, "nodes": listed });
    app.show(&json, |out| {
        let rows = nodes.iter().map(|node| {
            let level = supported_level(node).map(|level| level.to_string()).unwrap_or_default();
            [node.id.clone(), state(node), or_dash(&node.version_with_commit()), or_dash(&level)]
        });
        writeln!(out, "{}", table(["NODE", "STATE", "VERSION", "SUPPORTS LEVEL"], rows))?;
        writeln!(out, "The domain has feature level {feature_level}.")?;
        writeln!(out, "A node can run any version that supports level {feature_level}.")?;
        if nodes.iter().any(is_development_build) {
            let page = "docs/compatibility.md#development-builds";
            writeln!(out, "But only earlier releases may run beside a development build: {page}")?;
        }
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
        "commit": node.commit,
        "feature_level": supported_level(node),
    })
}

/// `None` if the node does not answer.
fn supported_level(node: &NodeStatus) -> Option<u32> {
    Some(node.feature_level).filter(|level| *level != 0)
}
