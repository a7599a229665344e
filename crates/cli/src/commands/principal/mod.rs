//! `conclave principal`: manages principals and their roles.

mod suspension;

use clap::Subcommand;
use conclave_analysis::account::CallerAccount;
use conclave_inspect::all_pages;
use conclave_kms::access::mark_action;
use conclave_pki::PrincipalName;
use conclave_proto::v1::{
    CreatePrincipalRequest, DeletePrincipalRequest, LimitUse, ListPrincipalsRequest, PrincipalInfo,
    SetPrincipalMarkRequest, SetPrincipalRolesRequest, SetPrincipalTagsRequest, TemporaryRoleInfo,
};
use serde_json::{Value, json};

use crate::commands::scope::Scope;
use crate::{
    app::App,
    commands::certificate::enrolments::Note,
    commands::operator::approvals::ApprovalArgs,
    commands::status::caller_account,
    error::CliError,
    output::{or_dash, pair_list, printable, table, with_meta},
    time::utc,
    values::{Pair, context},
};

#[derive(Debug, Subcommand)]
pub(crate) enum PrincipalCommand {
    /// Create a principal for a client certificate.
    Create {
        /// The name in the certificate (`conclave pki issue client NAME`).
        name: PrincipalName,
        /// A role from `conclave role list`; repeat for several.
        ///
        /// The built-in roles are operator, key-administrator, key-importer, key-user and auditor.
        #[arg(long = "role", value_name = "ROLE")]
        roles: Vec<String>,
        /// A tag, for the condition key aws:PrincipalTag; repeat for several.
        #[arg(long = "tag", value_name = "NAME=VALUE")]
        tags: Vec<Pair>,
    },
    /// Replace the roles of another principal. The roles that remain work without interruption.
    SetRoles {
        /// The name of the principal.
        name: PrincipalName,
        /// A role from `conclave role list`; repeat for several.
        #[arg(long = "role", value_name = "ROLE", required_unless_present = "none")]
        roles: Vec<String>,
        /// Remove all roles.
        #[arg(long, conflicts_with = "roles")]
        none: bool,
    },
    /// Replace the tags of another principal.
    SetTags {
        /// The name of the principal.
        name: PrincipalName,
        /// A tag; repeat for several.
        #[arg(long = "tag", value_name = "NAME=VALUE", required_unless_present = "none")]
        tags: Vec<Pair>,
        /// Remove all tags.
        #[arg(long, conflicts_with = "tags")]
        none: bool,
    },
    /// Give a principal the mark of a person, which is the right to approve, or take it away.
    ///
    /// A marked operator and a second marked person give the mark, or else k share holders. Only the
    /// share holders can mark a principal that came by an ordinary token. One operator removes a
    /// mark.
    Mark {
        /// The name of the principal.
        name: PrincipalName,
        /// Take the mark away. The principal's approvals stop counting at once.
        #[arg(long, conflicts_with_all = ["share_files", "approvals"])]
        remove: bool,
        #[command(flatten)]
        operators: ApprovalArgs,
    },
    /// Stop all credentials and grants of another principal at once, until `resume`.
    ///
    /// The principal can still ask who it is, and renew its certificate. Its temporary roles, its
    /// approvals and its enrolment tokens end for good.
    Suspend {
        /// The name of the principal.
        name: PrincipalName,
        /// A text for the audit log, of at most 256 bytes.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// End the suspension of a principal, and list the certificates that it has renewed meanwhile.
    Resume {
        /// The name of the principal.
        name: PrincipalName,
    },
    /// List principals, and the open enrolment tokens.
    List {
        /// Instead, list the limits in the roles of this principal, with its uses in the last hour.
        /// role/NAME stands for all sessions of a role.
        #[arg(long, value_name = "NAME")]
        limits_of: Option<String>,
    },
    /// Remove a principal. Takes effect on all nodes at once, and the name stays taken.
    Remove {
        /// The name of the principal.
        name: PrincipalName,
    },
}

pub(crate) async fn run(app: &App, command: PrincipalCommand) -> Result<(), CliError> {
    match command {
        PrincipalCommand::Create { name, roles, tags } => {
            create(
                app,
                CreatePrincipalRequest {
                    name: name.to_string(),
                    roles,
                    tags: context(tags),
                    ..Default::default()
                },
            )
            .await
        }
        PrincipalCommand::SetRoles { name, roles, none: _ } => {
            set_roles(app, SetPrincipalRolesRequest { name: name.to_string(), roles }).await
        }
        PrincipalCommand::SetTags { name, tags, none: _ } => {
            set_tags(app, SetPrincipalTagsRequest { name: name.to_string(), tags: context(tags) })
                .await
        }
        PrincipalCommand::Mark { name, remove, operators } => {
            let approvals = operators.collect_for(&[mark_action(name.as_ref())])?;
            set_mark(
                app,
                SetPrincipalMarkRequest { name: name.to_string(), marked: !remove, approvals },
            )
            .await
        }
        PrincipalCommand::Suspend { name, reason } => suspension::suspend(app, &name, reason).await,
        PrincipalCommand::Resume { name } => suspension::resume(app, &name).await,
        PrincipalCommand::List { limits_of: None } => list(app).await,
        PrincipalCommand::List { limits_of: Some(name) } => list_limits(app, name).await,
        PrincipalCommand::Remove { name } => remove(app, &name).await,
    }
}

async fn create(app: &App, request: CreatePrincipalRequest) -> Result<(), CliError> {
    let reply = app.wait("creating the principal", app.client()?.create_principal(request)).await?;
    let created =
        reply.value.principal.as_ref().ok_or(CliError::Protocol("the principal is missing"))?;
    app.show(&with_meta(to_json(created), &reply), |out| writeln!(out, "{}", rows([created])))
}

async fn set_roles(app: &App, request: SetPrincipalRolesRequest) -> Result<(), CliError> {
    let reply = app.wait("setting the roles", app.client()?.set_principal_roles(request)).await?;
    let changed =
        reply.value.principal.as_ref().ok_or(CliError::Protocol("the principal is missing"))?;
    let left = reply.value.temporary_roles_left;
    let mut json = to_json(changed);
    json["temporary_roles_left"] = json!(left);
    app.show(&with_meta(json, &reply), |out| writeln!(out, "{}", rows([changed])))?;
    if left != 0 {
        let name = printable(&changed.name);
        app.print_warning(&format!(
            "warning: {name} still has temporary roles ({left}); see `conclave principal list`, and \
             run `conclave access end ROLE --principal {name}`"
        ));
    }
    Ok(())
}

async fn set_tags(app: &App, request: SetPrincipalTagsRequest) -> Result<(), CliError> {
    let SetPrincipalTagsRequest { name, tags } = request.clone();
    let reply = app.wait("setting the tags", app.client()?.set_principal_tags(request)).await?;
    app.show(&with_meta(json!({ "name": name, "tags": tags }), &reply), |out| {
        writeln!(out, "replaced the tags of {name}")
    })
}

async fn set_mark(app: &App, request: SetPrincipalMarkRequest) -> Result<(), CliError> {
    let SetPrincipalMarkRequest { name, marked, .. } = request.clone();
    let reply = app.wait("setting the mark", app.client()?.set_principal_mark(request)).await?;
    app.show(&with_meta(json!({ "name": name, "marked": marked }), &reply), |out| match marked {
        true => writeln!(out, "{name} has the mark of a person, and can approve"),
        false => {
            writeln!(out, "{name} has no mark. `conclave doctor` tells whether two people are left")
        }
    })
}

async fn list(app: &App) -> Result<(), CliError> {
    let (mut principals, read_index) = all_principals(app).await?;
    principals.sort_by(|a, b| a.name.cmp(&b.name));
    let listed: Vec<Value> = principals.iter().map(to_json).collect();
    let open = Note::open_tokens(app, |_| true).await;
    let json = json!({ "principals": listed, "read_index": read_index, "open_tokens": open.json });
    Scope::of_records(app)
        .await?
        .show(app, json, |out| write!(out, "{}\n{}", rows(&principals), open.text))
}

async fn list_limits(app: &App, name: String) -> Result<(), CliError> {
    if name.is_empty() {
        return Err(CliError::Usage("--limits-of needs the name of a principal".to_owned()));
    }
    let request =
        ListPrincipalsRequest { limit: Some(1), limits_of: name.clone(), ..Default::default() };
    let limits = app.wait("listing", app.client()?.list_principals(request)).await?.value.limits;
    let to_json = |it: &LimitUse| json!({ "statement": it.statement, "effect": it.effect, "uses": it.uses, "uses_max": it.uses_max });
    let json = json!({ "name": name, "limits": limits.iter().map(to_json).collect::<Value>() });
    let rows = limits.iter().map(|it| {
        [it.statement.clone(), it.effect.clone(), it.uses.to_string(), it.uses_max.to_string()]
    });
    app.show(&json, |out| match limits.is_empty() {
        true => writeln!(out, "No limit in a role applies to {}.", printable(&name)),
        false => {
            let uses =
                if name.starts_with("role/") { "USES BY SESSIONS" } else { "USES IN THE HOUR" };
            writeln!(out, "{}", table(["STATEMENT", "EFFECT", uses, "LIMIT"], rows))
        }
    })
}

/// Warns of names in a grant or a key policy that no principal or role has.
pub(crate) async fn warn_of_unknown_names(app: &App, names: &[String]) {
    if names.is_empty() {
        return;
    }
    app.print_warning(&printable(&format!(
        "warning: these names do not exist yet, and whoever gets one also gets its rights here: {}",
        names.join(", ")
    )));
    if caller_account(app).await.is_ok_and(|account| account != CallerAccount::Only) {
        app.print_warning(
            "warning: these names count only in the key's own account. For another account, write \
             arn:aws:iam::ID:user/NAME, arn:aws:iam::ID:role/NAME or arn:aws:iam::ID:root",
        );
    }
}

/// Reads all pages. Also returns the log index of the last page.
pub(crate) async fn all_principals(app: &App) -> Result<(Vec<PrincipalInfo>, u64), CliError> {
    let client = app.client()?;
    let request = ListPrincipalsRequest { limit: Some(1000), ..Default::default() };
    let principals = app.wait("listing", all_pages(&client, request)).await?;
    Ok((principals.items, principals.read_index))
}

async fn remove(app: &App, name: &PrincipalName) -> Result<(), CliError> {
    let request = DeletePrincipalRequest { name: name.to_string() };
    let reply = app.wait("removing the principal", app.client()?.delete_principal(request)).await?;
    // Only the last principal of an account can remove itself, and it can read nothing afterwards.
    let is_own = app.tls().is_ok_and(|tls| tls.identity().principal() == Some(name));
    let enrolled = match is_own && !app.has_session() {
        true => Note { json: json!([]), ..Note::default() },
        false => Note::enrolled_with_consent_of(app, name.as_ref()).await,
    };
    let json = json!({
        "name": name.as_ref(),
        "enrolled_principals": enrolled.json,
        "omits_other_accounts": enrolled.omits_accounts,
    });
    app.show(&with_meta(json, &reply), |out| {
        writeln!(
            out,
            "{name} is removed. The name stays taken, so the certificates of {name} never work again"
        )?;
        write!(out, "{}", enrolled.text)
    })
}

fn to_json(principal: &PrincipalInfo) -> Value {
    let temporary = |role: &TemporaryRoleInfo| json!({ "role": role.role, "until_ms": role.until_ms, "reason": role.reason });
    json!({
        "name": principal.name,
        "roles": principal.roles,
        "temporary_roles": principal.temporary_roles.iter().map(temporary).collect::<Value>(),
        "tags": principal.tags,
        "has_mfa": principal.has_mfa,
        "marked": principal.marked,
        "suspended_ms": Some(principal.suspended_ms).filter(|ms| *ms != 0),
        "enrolled_by": principal.enrolment.as_ref().and_then(|it| it.creator.as_ref()).map(|it| &it.principal),
        "created_ms": principal.created_ms,
    })
}

/// The name, with a note if the principal is a person, or is suspended.
pub(crate) fn marked_name(principal: &PrincipalInfo) -> String {
    let mark = if principal.marked { " (person)" } else { "" };
    let suspension = match principal.suspended_ms {
        0 => "",
        _ if principal.is_suspension_overridden => " (SUSPENDED, but overridden)",
        _ => " (SUSPENDED)",
    };
    [&principal.name, mark, suspension].concat()
}

fn rows<'a>(principals: impl IntoIterator<Item = &'a PrincipalInfo>) -> comfy_table::Table {
    let rows = principals.into_iter().map(|principal| {
        let mut roles = principal.roles.clone();
        for TemporaryRoleInfo { role, until_ms, .. } in &principal.temporary_roles {
            roles.push(format!("{role} (until {})", utc(*until_ms)));
        }
        [
            marked_name(principal),
            or_dash(&roles.join(", ")),
            pair_list(&principal.tags),
            if principal.has_mfa { "yes" } else { "no" }.to_owned(),
            utc(principal.created_ms),
        ]
    });
    table(["NAME", "ROLES", "TAGS", "MFA", "CREATED"], rows)
}
