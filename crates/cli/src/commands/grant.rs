//! `conclave grant`: manages the grants of keys.

use clap::{ArgGroup, Args, Subcommand};
use conclave_client::Client;
use conclave_inspect::all_pages;
use conclave_proto::v1::{
    CreateGrantRequest, CreateGrantResponse, GrantConstraints, GrantListEntry, ListGrantsRequest,
    ListRetirableGrantsRequest, RetireGrantRequest, RevokeGrantRequest,
};
use serde_json::{Value, json};

use crate::commands::scope::Scope;
use crate::{
    app::App,
    commands::principal::warn_of_unknown_names,
    error::CliError,
    key_arg::{KeyArg, OptionalKeyArg},
    output::{lines, or_dash, table, with_meta},
    time::utc,
    values::{Pair, context},
};

/// The largest page size that the service accepts.
const PAGE_MAX: i32 = 100;

#[derive(Debug, Subcommand)]
pub(crate) enum GrantCommand {
    /// Create a grant for a key.
    Create(CreateArgs),
    /// List the grants of a key, or the grants that a principal may retire.
    #[command(group = ArgGroup::new("scope").args(["key", "key_option", "retirable_by"]).required(true))]
    List {
        #[command(flatten)]
        key: OptionalKeyArg,
        /// Only grants for this grantee.
        #[arg(long, value_name = "PRINCIPAL", conflicts_with = "retirable_by")]
        grantee: Option<String>,
        /// List the grants that this principal may retire, across all keys.
        #[arg(long, value_name = "PRINCIPAL")]
        retirable_by: Option<String>,
    },
    /// Retire a grant, as its retiring principal or grantee.
    Retire {
        /// The grant token from `grant create`, instead of a key and --grant.
        #[arg(long, conflicts_with_all = ["any_key", "grant"])]
        token: Option<String>,
        #[command(flatten)]
        key: OptionalKeyArg,
        /// The grant's id.
        #[arg(long, value_name = "ID", required_unless_present = "token", requires = "any_key")]
        grant: Option<String>,
    },
    /// Revoke a grant, as a key administrator.
    Revoke {
        #[command(flatten)]
        key: KeyArg,
        /// The grant's id.
        #[arg(long, value_name = "ID")]
        grant: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    key: KeyArg,
    /// The receiver of the grant: a principal's name, role/NAME for all holders of a role, or an ARN.
    #[arg(long, value_name = "PRINCIPAL")]
    grantee: String,
    /// The principal that may retire the grant, in addition to key administrators.
    #[arg(long, value_name = "PRINCIPAL")]
    retiring: Option<String>,
    /// An operation to allow (Encrypt, ReEncryptFrom, …); repeat for several.
    #[arg(long = "operation", value_name = "OPERATION", required = true)]
    operations: Vec<String>,
    /// Require an encryption context with exactly these pairs; repeat for several.
    #[arg(long = "context", value_name = "NAME=VALUE")]
    equals: Vec<Pair>,
    /// Require an encryption context that includes this pair; repeat for several.
    #[arg(long = "context-subset", value_name = "NAME=VALUE")]
    subset: Vec<Pair>,
    /// A name for the grant. Repeating a request with the same name creates no second grant.
    #[arg(long)]
    name: Option<String>,
}

pub(crate) async fn run(app: &App, command: GrantCommand) -> Result<(), CliError> {
    let client = app.client()?;
    match command {
        GrantCommand::Create(args) => create(app, &client, args).await,
        GrantCommand::List { key: _, grantee: _, retirable_by: Some(principal) } => {
            list_retirable(app, &client, principal).await
        }
        GrantCommand::List { key, grantee, retirable_by: None } => {
            let key_id = key.resolve(app, &client).await?;
            list(app, &client, key_id, grantee.unwrap_or_default()).await
        }
        GrantCommand::Retire { token, key, grant } => {
            let key_id = key.resolve(app, &client).await?;
            let request = RetireGrantRequest {
                grant_token: token.unwrap_or_default(),
                key_id,
                grant_id: grant.unwrap_or_default(),
                dry_run: false,
            };
            let reply = app.wait("retiring", client.retire_grant(request)).await?;
            app.show(&with_meta(json!({}), &reply), |out| writeln!(out, "the grant is retired"))
        }
        GrantCommand::Revoke { key, grant } => {
            let key_id = key.resolve(app, &client).await?;
            let request = RevokeGrantRequest { key_id, grant_id: grant, dry_run: false };
            let reply = app.wait("revoking", client.revoke_grant(request)).await?;
            app.show(&with_meta(json!({}), &reply), |out| writeln!(out, "the grant is revoked"))
        }
    }
}

async fn create(app: &App, client: &Client, args: CreateArgs) -> Result<(), CliError> {
    let constraints = GrantConstraints {
        encryption_context_equals: context(args.equals),
        encryption_context_subset: context(args.subset),
        source_arn: None,
    };
    let request = CreateGrantRequest {
        key_id: args.key.resolve(app, client).await?,
        grantee_principal: args.grantee,
        retiring_principal: args.retiring.unwrap_or_default(),
        operations: args.operations,
        constraints: Some(constraints),
        name: args.name.unwrap_or_default(),
        ..CreateGrantRequest::default()
    };
    let reply = app.wait("granting", client.create_grant(request)).await?;
    let CreateGrantResponse { grant_id: id, grant_token: token, unknown_names } = &reply.value;
    warn_of_unknown_names(app, unknown_names).await;
    let json = json!({ "grant_id": id, "grant_token": token, "unknown_names": unknown_names });
    app.show(&with_meta(json, &reply), |out| {
        write!(out, "{}", lines([("grant id", id.clone()), ("token", token.clone())]))
    })
}

async fn list(
    app: &App,
    client: &Client,
    key_id: String,
    grantee_principal: String,
) -> Result<(), CliError> {
    let request = ListGrantsRequest {
        key_id,
        grantee_principal,
        limit: Some(PAGE_MAX),
        ..ListGrantsRequest::default()
    };
    let grants = app.wait("listing", all_pages(client, request)).await?;
    show(app, &Scope::WHOLE, &grants.items, grants.read_index)
}

async fn list_retirable(
    app: &App,
    client: &Client,
    retiring_principal: String,
) -> Result<(), CliError> {
    let request = ListRetirableGrantsRequest {
        retiring_principal,
        limit: Some(PAGE_MAX),
        ..ListRetirableGrantsRequest::default()
    };
    let grants = app.wait("listing", all_pages(client, request)).await?;
    show(app, &Scope::of_records(app).await?, &grants.items, grants.read_index)
}

fn show(
    app: &App,
    scope: &Scope,
    grants: &[GrantListEntry],
    read_index: u64,
) -> Result<(), CliError> {
    let listed: Vec<Value> = grants.iter().map(to_json).collect();
    scope.show(app, json!({ "grants": listed, "read_index": read_index }), |out| {
        let row = |grant: &GrantListEntry| {
            [
                grant.grant_id.clone(),
                grant.key_id.clone(),
                grant.grantee_principal.clone(),
                or_dash(grant.retiring_principal.as_deref().unwrap_or_default()),
                grant.operations.join(", "),
                or_dash(grant.name.as_deref().unwrap_or_default()),
                utc(grant.creation_date_ms),
            ]
        };
        let header = ["GRANT", "KEY", "GRANTEE", "RETIRING", "OPERATIONS", "NAME", "CREATED"];
        writeln!(out, "{}", table(header, grants.iter().map(row)))
    })
}

fn to_json(grant: &GrantListEntry) -> Value {
    let constraints = grant.constraints.clone().unwrap_or_default();
    json!({
        "grant_id": grant.grant_id,
        "key": grant.key_id,
        "name": grant.name,
        "grantee": grant.grantee_principal,
        "retiring": grant.retiring_principal,
        "operations": grant.operations,
        "context": constraints.encryption_context_equals,
        "context_subset": constraints.encryption_context_subset,
        "created_ms": grant.creation_date_ms,
    })
}
