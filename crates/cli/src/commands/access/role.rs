//! `conclave role`: manages roles, the sets of identity policies that principals hold.

use std::path::PathBuf;

use clap::Subcommand;
use conclave_client::Reply;
use conclave_proto::v1::{CreateRoleRequest, DeleteRoleRequest, RoleInfo, UpdateRoleRequest};
use serde_json::{Value, json};

use super::{
    load::all_roles,
    manifest::{policy_name, read_policies},
    review::warn_about_role,
};
use crate::{
    app::App,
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
    /// Show a role with its policies.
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
    AttachPolicy {
        /// The name of the role. You cannot change a role that you hold.
        role: String,
        /// The identity policy in AWS IAM JSON.
        #[arg(long = "policy", value_name = "FILE")]
        file: PathBuf,
        /// The name of the policy; by default the file's name without the extension.
        #[arg(long)]
        name: Option<String>,
    },
    /// Remove a policy from a role.
    DetachPolicy {
        /// The name of the role.
        role: String,
        /// The name of the policy.
        policy: String,
    },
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
        RoleCommand::List => list(app, &app.wait("listing", all_roles(&client)).await?),
        RoleCommand::Show { role } => {
            let roles = app.wait("listing", all_roles(&client)).await?;
            let missing = || format!("no role is named {role}; see `conclave role list`");
            let found = roles.iter().find(|info| info.name == role);
            show(app, found.ok_or_else(|| CliError::NotDone(missing()))?)
        }
        RoleCommand::Delete { role } => {
            let call = client.delete_role(DeleteRoleRequest { name: role.clone() });
            show_change(app, &app.wait("deleting the role", call).await?, &role, "deleted", &[])
        }
        RoleCommand::AttachPolicy { role, file, name } => {
            let attach =
                [(name.unwrap_or_else(|| policy_name(&file)), read_policy(Some(&file))?)].into();
            let request = UpdateRoleRequest { name: role.clone(), attach, ..Default::default() };
            let warnings = warn_about_role(app, &request.attach).await?;
            let reply = app.wait("attaching", client.update_role(request)).await?;
            show_change(app, &reply, &role, "attached the policy to", &warnings)
        }
        RoleCommand::DetachPolicy { role, policy } => {
            let detach = vec![policy];
            let request = UpdateRoleRequest { name: role.clone(), detach, ..Default::default() };
            let reply = app.wait("detaching", client.update_role(request)).await?;
            show_change(app, &reply, &role, "detached the policy from", &[])
        }
    }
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

fn list(app: &App, roles: &[RoleInfo]) -> Result<(), CliError> {
    app.show(&json!({ "roles": roles.iter().map(to_json).collect::<Value>() }), |out| {
        let rows = roles.iter().map(|role| {
            let policies: Vec<&str> = role.policies.keys().map(String::as_str).collect();
            let policies = if role.built_in { "(built in)".into() } else { policies.join(", ") };
            [role.name.clone(), or_dash(&policies), or_dash(&role.description)]
        });
        writeln!(out, "{}", table(["NAME", "POLICIES", "DESCRIPTION"], rows))
    })
}

fn show(app: &App, role: &RoleInfo) -> Result<(), CliError> {
    app.show(&to_json(role), |out| {
        let head = [("name", role.name.clone()), ("description", or_dash(&role.description))];
        write!(out, "{}", lines(head))?;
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
    })
}
