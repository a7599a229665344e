//! `conclave role`: manages roles, the sets of identity policies that principals hold.

use std::path::PathBuf;

use clap::Subcommand;
use conclave_client::{Client, Reply};
use conclave_inspect::access::all_roles;
use conclave_kms::identity::IdentityChange;
use conclave_proto::v1::{CreateRoleRequest, DeleteRoleRequest, RoleInfo, UpdateRoleRequest};
use serde_json::{Value, json};

use super::{
    manifest::{policy_name, read_policies},
    review::warn_about_role,
};
use crate::commands::scope::Scope;
use crate::{
    app::App,
    commands::identity::{
        trust,
        widening::{ChangeArgs, in_own_account},
    },
    error::CliError,
    files::printed::read_policy,
    output::{escaped, indented, lines, or_dash, table, with_meta},
};

#[derive(Debug, Subcommand)]
pub(crate) enum RoleCommand {
    /// Create a role.
    Create {
        /// The name of the role.
        role: String,
        /// An identity policy in AWS IAM JSON, named after the file; repeat for several.
        #[arg(long = "policy", value_name = "FILE")]
        policies: Vec<PathBuf>,
        /// A description of the role.
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
    },
    /// List roles.
    List,
    /// Show a role with its policies and trusts.
    Show {
        /// The name of the role.
        role: String,
    },
    /// Delete a role. The holders lose the role at once, and the name stays taken.
    Delete {
        /// The name of the role.
        role: String,
    },
    /// Add a policy to a role, or replace the policy of the same name.
    ///
    /// A role with trusts needs the approvals that its strictest issuer requires.
    AttachPolicy {
        /// The name of the role. You cannot change a role that you hold.
        role: String,
        /// The identity policy in AWS IAM JSON.
        #[arg(long = "policy", value_name = "FILE")]
        file: PathBuf,
        /// The name of the policy; by default the file's name without the extension.
        #[arg(long)]
        name: Option<String>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Remove a policy from a role.
    ///
    /// A role with trusts needs the approvals that its strictest issuer requires.
    DetachPolicy {
        /// The name of the role.
        role: String,
        /// The name of the policy.
        policy: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Let subjects of an issuer take a role. Needs k operators, or whom the issuer's terms name.
    ///
    /// See docs/integrations/workload-identity.md.
    Trust(trust::TrustArgs),
    /// Remove a trust, and end its credentials at once. Needs no approvals.
    ///
    /// Without --claim, removes each trust with this issuer and exactly this --subject.
    Distrust(trust::SubjectArgs),
}

pub(crate) async fn run(app: &App, command: RoleCommand) -> Result<(), CliError> {
    let client = app.client()?;
    match command {
        RoleCommand::Create { role, policies, description } => {
            let request = CreateRoleRequest {
                name: role.clone(),
                description: description.unwrap_or_default(),
                policies: read_policies(policies)?,
            };
            let warnings = warn_about_role(app, &request.policies).await?;
            let reply = app.wait("creating the role", client.create_role(request)).await?;
            show_change(app, &reply, &role, "created", &warnings)
        }
        RoleCommand::List => list(app, &app.wait("listing", all_roles(&client)).await?).await,
        RoleCommand::Show { role } => show(app, &find(app, &client, &role).await?),
        RoleCommand::Trust(args) => {
            trust::add(app, &find(app, &client, &args.subjects.role).await?, args).await
        }
        RoleCommand::Distrust(args) => {
            let (name, reader) = (args.role.clone(), app.client_without_request_id()?);
            trust::remove(app, args, find(app, &reader, &name)).await
        }
        RoleCommand::Delete { role } => {
            let call = client.delete_role(DeleteRoleRequest { name: role.clone() });
            show_change(app, &app.wait("deleting the role", call).await?, &role, "deleted", &[])
        }
        RoleCommand::AttachPolicy { role, file, name, change } => {
            let name = name.unwrap_or_else(|| policy_name(&file));
            let attach = [(name.clone(), read_policy(Some(&file))?)].into();
            let request = UpdateRoleRequest { name: role.clone(), attach, ..Default::default() };
            let warnings = warn_about_role(app, &request.attach).await?;
            let Some(request) = approve(app, &client, request, &change).await? else {
                return Ok(());
            };
            // The change itself does not need the right to list roles.
            let before = find(app, &client, &role).await.ok();
            let verb = match before.is_some_and(|it| it.policies.contains_key(&name)) {
                true => format!(
                    "replaced the policy {} (--name adds a further policy) of",
                    escaped(&name)
                ),
                false => "attached the policy to".to_owned(),
            };
            let reply = app.wait("attaching", client.update_role(request)).await?;
            show_change(app, &reply, &role, &verb, &warnings)
        }
        RoleCommand::DetachPolicy { role, policy, change } => {
            let detach = vec![policy];
            let request = UpdateRoleRequest { name: role.clone(), detach, ..Default::default() };
            let Some(request) = approve(app, &client, request, &change).await? else {
                return Ok(());
            };
            let reply = app.wait("detaching", client.update_role(request)).await?;
            show_change(app, &reply, &role, "detached the policy from", &[])
        }
    }
}

async fn find(app: &App, client: &Client, name: &str) -> Result<RoleInfo, CliError> {
    let roles = app.wait("listing", all_roles(client)).await?;
    let missing =
        || CliError::NotDone(format!("no role is named {name}; see `conclave role list`"));
    roles.into_iter().find(|role| role.name == name).ok_or_else(missing)
}

/// Adds the approvals for a role with trusts. `None` if the command only saves the change.
async fn approve(
    app: &App,
    client: &Client,
    request: UpdateRoleRequest,
    args: &ChangeArgs,
) -> Result<Option<UpdateRoleRequest>, CliError> {
    if !args.is_given() {
        return Ok(Some(request));
    }
    let RoleInfo { name: role, mut policies, trusts, .. } =
        find(app, client, &request.name).await?;
    if trusts.is_empty() {
        return Err(CliError::Usage(format!(
            "role {role} has no trusts, so the change needs no approvals; repeat it without"
        )));
    }
    policies.retain(|name, _| !request.detach.contains(name));
    policies.extend(request.attach.clone());
    let change = in_own_account(app, IdentityChange::UpdateRole { role, policies }).await?;
    let approvals = args.collect_or_save(app, &change)?;
    Ok(approvals.map(|approvals| UpdateRoleRequest { approvals, ..request }))
}

fn show_change<T>(
    app: &App,
    reply: &Reply<T>,
    role: &str,
    verb: &str,
    warnings: &[String],
) -> Result<(), CliError> {
    let json = json!({ "name": role, "warnings": warnings });
    app.show(&with_meta(json, reply), |out| writeln!(out, "{verb} role {role}"))
}

async fn list(app: &App, roles: &[RoleInfo]) -> Result<(), CliError> {
    Scope::of_records(app).await?.show(
        app,
        json!({ "roles": roles.iter().map(to_json).collect::<Value>() }),
        |out| {
            let rows = roles.iter().map(|role| {
                let policies: Vec<&str> = role.policies.keys().map(String::as_str).collect();
                let policies =
                    if role.built_in { "(built in)".into() } else { policies.join(", ") };
                [role.name.clone(), or_dash(&policies), or_dash(&role.description)]
            });
            writeln!(out, "{}", table(["NAME", "POLICIES", "DESCRIPTION"], rows))
        },
    )
}

fn show(app: &App, role: &RoleInfo) -> Result<(), CliError> {
    app.show(&to_json(role), |out| {
        let head = [("name", role.name.clone()), ("description", or_dash(&role.description))];
        write!(out, "{}", lines(head))?;
        for trusted in &role.trusts {
            writeln!(out, "trusts {}", escaped(&trust::describe(trusted)))?;
        }
        for (name, policy) in &role.policies {
            write!(out, "policy {}:\n{}", escaped(name), indented(policy))?;
        }
        Ok(())
    })
}

fn to_json(role: &RoleInfo) -> Value {
    let parse = |text: &str| serde_json::from_str(text).unwrap_or_else(|_| json!(text));
    let policies: Value = role.policies.iter().map(|(name, text)| (name, parse(text))).collect();
    json!({
        "name": role.name,
        "description": role.description,
        "built_in": role.built_in,
        "policies": policies,
        "trusts": role.trusts.iter().map(trust::to_json).collect::<Value>(),
    })
}
