//! `conclave alias`: manages the aliases of keys.

use clap::{Args, Subcommand};
use conclave_client::Client;
use conclave_inspect::{Listing, all_pages};
use conclave_proto::v1::{
    AliasListEntry, CreateAliasRequest, DeleteAliasRequest, ListAliasesRequest, UpdateAliasRequest,
};
use serde_json::{Value, json};

use crate::commands::scope::Scope;
use crate::{
    app::App,
    error::CliError,
    key_arg::{KeyArg, OptionalKeyArg, parse_alias},
    output::{printable, table, with_meta},
    time::utc,
};

/// The largest page size that the service accepts.
const PAGE_MAX: i32 = 100;

#[derive(Debug, Subcommand)]
pub(crate) enum AliasCommand {
    /// Create an alias for a key.
    #[command(override_usage = "conclave alias create <ALIAS> <KEY|--key <KEY>>")]
    Create(AliasTargetArgs),
    /// Point an alias to another key of the same type. Takes effect on all nodes at once.
    #[command(override_usage = "conclave alias update <ALIAS> <KEY|--key <KEY>>")]
    Update(AliasTargetArgs),
    /// Delete an alias. The key does not change.
    Delete(AliasArg),
    /// List all aliases, or the aliases of one key.
    List {
        #[command(flatten)]
        key: OptionalKeyArg,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AliasTargetArgs {
    #[command(flatten)]
    alias: AliasArg,
    #[command(flatten)]
    key: KeyArg,
}

#[derive(Debug, Args)]
pub(crate) struct AliasArg {
    /// The alias, with or without `alias/`.
    #[arg(value_parser = parse_alias)]
    alias: String,
}

pub(crate) async fn run(app: &App, command: AliasCommand) -> Result<(), CliError> {
    let client = app.client()?;
    match command {
        AliasCommand::Create(AliasTargetArgs { alias: AliasArg { alias }, key }) => {
            let target_key_id = key.resolve(app, &client).await?;
            let json = json!({ "alias": alias, "key_id": target_key_id });
            let message = format!("{alias} points to {target_key_id}");
            let call = client.create_alias(CreateAliasRequest { alias_name: alias, target_key_id });
            let reply = app.wait("creating the alias", call).await?;
            show(app, with_meta(json, &reply), &message)
        }
        AliasCommand::Update(AliasTargetArgs { alias: AliasArg { alias }, key }) => {
            let target_key_id = key.resolve(app, &client).await?;
            let json = json!({ "alias": alias, "key_id": target_key_id });
            let message = format!("{alias} now points to {target_key_id}");
            let call = client.update_alias(UpdateAliasRequest { alias_name: alias, target_key_id });
            let reply = app.wait("moving the alias", call).await?;
            show(app, with_meta(json, &reply), &message)
        }
        AliasCommand::Delete(AliasArg { alias }) => {
            let (json, message) = (json!({ "alias": alias }), format!("{alias} is deleted"));
            let call = client.delete_alias(DeleteAliasRequest { alias_name: alias });
            let reply = app.wait("deleting the alias", call).await?;
            show(app, with_meta(json, &reply), &message)
        }
        AliasCommand::List { key } => list(app, &client, key).await,
    }
}

async fn list(app: &App, client: &Client, key: OptionalKeyArg) -> Result<(), CliError> {
    let key_id = key.resolve(app, client).await?;
    let request = ListAliasesRequest { key_id, limit: Some(PAGE_MAX), ..Default::default() };
    let Listing { items: mut aliases, read_index } =
        app.wait("listing", all_pages(client, request)).await?;
    // The service returns aliases in storage order, which looks random.
    aliases.sort_by(|a, b| a.alias_name.cmp(&b.alias_name));
    let listed: Vec<Value> = aliases.iter().map(to_json).collect();
    Scope::of_records(app).await?.show(
        app,
        json!({ "aliases": listed, "read_index": read_index }),
        |out| {
            let rows = aliases.iter().map(|alias| {
                let [created, updated] =
                    [alias.creation_date_ms, alias.last_updated_date_ms].map(utc);
                [alias.alias_name.clone(), alias.target_key_id.clone(), created, updated]
            });
            writeln!(out, "{}", table(["ALIAS", "KEY ID", "CREATED", "UPDATED"], rows))
        },
    )
}

fn to_json(alias: &AliasListEntry) -> Value {
    json!({
        "alias": alias.alias_name,
        "arn": alias.alias_arn,
        "key_id": alias.target_key_id,
        "created_ms": alias.creation_date_ms,
        "updated_ms": alias.last_updated_date_ms,
    })
}

fn show(app: &App, json: Value, message: &str) -> Result<(), CliError> {
    app.show(&json, |out| writeln!(out, "{}", printable(message)))
}
