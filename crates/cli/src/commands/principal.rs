//! `conclave principal`: manages principals and their roles.

use clap::{Args, Subcommand, ValueEnum};
use conclave_pki::PrincipalName;
use conclave_proto::v1::{
    CreatePrincipalRequest, DeletePrincipalRequest, ListPrincipalsRequest, PrincipalInfo,
    SetPrincipalRolesRequest,
};
use serde_json::{Value, json};

use crate::{
    app::App,
    error::CliError,
    output::{table, with_meta},
    time::utc,
};

#[derive(Debug, Subcommand)]
pub(crate) enum PrincipalCommand {
    /// Create a principal for a client certificate.
    Create(RolesArgs),
    /// Replace the roles of a principal. The roles that remain work without interruption.
    SetRoles(RolesArgs),
    /// List principals.
    List,
    /// Remove a principal. Takes effect on all nodes at once.
    Remove {
        /// The name of the principal.
        name: PrincipalName,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RolesArgs {
    /// The name in the certificate (`conclave pki issue client NAME`).
    name: PrincipalName,
    /// A role of the principal; repeat for several.
    #[arg(long = "role", value_enum, required = true)]
    roles: Vec<Role>,
}

impl RolesArgs {
    fn role_names(&self) -> Vec<String> {
        self.roles.iter().map(|role| role.name().to_owned()).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Role {
    /// Manages nodes, seals and principals.
    Operator,
    /// Manages keys, but cannot use them.
    KeyAdministrator,
    /// Uses keys to encrypt, decrypt and sign.
    KeyUser,
    /// Reads the audit log.
    Auditor,
}

impl Role {
    fn name(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::KeyAdministrator => "key-administrator",
            Self::KeyUser => "key-user",
            Self::Auditor => "auditor",
        }
    }
}

pub(crate) async fn run(app: &App, command: PrincipalCommand) -> Result<(), CliError> {
    match command {
        PrincipalCommand::Create(args) => create(app, &args).await,
        PrincipalCommand::SetRoles(args) => set_roles(app, &args).await,
        PrincipalCommand::List => list(app).await,
        PrincipalCommand::Remove { name } => remove(app, &name).await,
    }
}

async fn create(app: &App, args: &RolesArgs) -> Result<(), CliError> {
    let request = CreatePrincipalRequest { name: args.name.to_string(), roles: args.role_names() };
    let reply = app.wait("creating the principal", app.client()?.create_principal(request)).await?;
    let created =
        reply.value.principal.as_ref().ok_or(CliError::Protocol("the principal is missing"))?;
    app.show(&with_meta(to_json(created), &reply), |out| writeln!(out, "{}", rows([created])))
}

async fn set_roles(app: &App, args: &RolesArgs) -> Result<(), CliError> {
    let request =
        SetPrincipalRolesRequest { name: args.name.to_string(), roles: args.role_names() };
    let reply = app.wait("setting the roles", app.client()?.set_principal_roles(request)).await?;
    let changed =
        reply.value.principal.as_ref().ok_or(CliError::Protocol("the principal is missing"))?;
    app.show(&with_meta(to_json(changed), &reply), |out| writeln!(out, "{}", rows([changed])))
}

async fn list(app: &App) -> Result<(), CliError> {
    let (principals, read_index) = all_principals(app).await?;
    let listed: Vec<Value> = principals.iter().map(to_json).collect();
    app.show(&json!({ "principals": listed, "read_index": read_index }), |out| {
        writeln!(out, "{}", rows(&principals))
    })
}

/// Reads all pages. Also returns the log index of the last page.
pub(crate) async fn all_principals(app: &App) -> Result<(Vec<PrincipalInfo>, u64), CliError> {
    let client = app.client()?;
    let mut principals: Vec<PrincipalInfo> = Vec::new();
    let mut marker = String::new();
    loop {
        let request =
            ListPrincipalsRequest { limit: Some(1000), marker: std::mem::take(&mut marker) };
        let page = app.wait("listing", client.list_principals(request)).await?.value;
        principals.extend(page.principals);
        match page.next_marker {
            Some(next) => marker = next,
            None => return Ok((principals, page.read_index)),
        }
    }
}

async fn remove(app: &App, name: &PrincipalName) -> Result<(), CliError> {
    let request = DeletePrincipalRequest { name: name.to_string() };
    let reply = app.wait("removing the principal", app.client()?.delete_principal(request)).await?;
    app.show(&with_meta(json!({ "name": name.as_ref() }), &reply), |out| {
        writeln!(
            out,
            "{name} is removed. Its certificates become valid again if you create this name again: after a theft, use a new name"
        )
    })
}

fn to_json(principal: &PrincipalInfo) -> Value {
    json!({
        "name": principal.name,
        "roles": principal.roles,
        "created_ms": principal.created_ms,
    })
}

fn rows<'a>(principals: impl IntoIterator<Item = &'a PrincipalInfo>) -> comfy_table::Table {
    let rows = principals.into_iter().map(|principal| {
        [principal.name.clone(), principal.roles.join(", "), utc(principal.created_ms)]
    });
    table(["NAME", "ROLES", "CREATED"], rows)
}
