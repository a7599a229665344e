//! `conclave operator init`: initializes a new cluster.
//!
//! The command creates the first *domain* (one Raft group with its keys) through one node:
//!
//! 1. Check the node against its *start code*, which the operator reads on the node's machine and
//!    which authenticates the node's process.
//! 2. *Prepare*: the node generates the keys and returns the *operator shares*, the Shamir shares
//!    with which people unseal nodes. The domain does not exist yet.
//! 3. Write the operator shares and the domain id to files.
//! 4. *Commit*: the node creates the domain.
//! 5. With the description of a cluster: save the domain's variables, create the principals, and
//!    turn the key journal on if all nodes back up to one bucket.

use std::path::{Path, PathBuf};

use clap::Args;
use conclave_client::{Client, Endpoint};
use conclave_kms::journal::JournalMode;
use conclave_pki::domain::DomainId;
use conclave_proto::v1::{CreatePrincipalRequest, InitPlan, SetBackupJournalRequest};
use conclave_setup::{BackupLayout, backup_layout};
use serde_json::json;

use super::shares::{DOMAIN_ID_FILE, NewSharesArgs, share_paths, write_domain_id, write_shares};
use crate::{
    app::App,
    commands::cluster::workspace::Workspace,
    commands::placement::{InitialPlacement, goal_line, placement_json},
    error::CliError,
    files,
    output::{printable, with_meta},
    start_codes::StartCodes,
    values::{Member, ShareScheme},
};

/// The file in the folder `setup` with the domain id and the audit key.
const DOMAIN_ENV_FILE: &str = "domain.env";

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// Take the members, names, shares, regions and first principals from the description of a
    /// cluster, or from a folder with cluster.toml.
    #[arg(long = "in", value_name = "FILE",
          conflicts_with_all = ["members", "domain_name", "account", "shares", "regions", "survive", "home"])]
    description: Option<PathBuf>,
    /// An initial member and its peer listener; repeat for each node.
    #[arg(long = "member", value_name = "NAME=HOST:PORT", required_unless_present = "description")]
    members: Vec<Member>,
    /// The name of the first domain, used as the region in ARNs.
    #[arg(long, alias = "domain", value_name = "NAME", default_value = "local")]
    domain_name: String,
    /// The account in ARNs: 12 digits.
    #[arg(long, default_value = "000000000000")]
    account: String,
    #[command(flatten)]
    placement: InitialPlacement,
    #[command(flatten)]
    start_codes: StartCodes,
    #[command(flatten)]
    new_shares: NewSharesArgs,
}

/// Initializes the cluster. The shares are written to disk before the commit, because a cluster
/// without operator shares could never be unsealed again.
pub(super) async fn run(app: &App, client: &Client, mut args: InitArgs) -> Result<(), CliError> {
    let workspace = args.description.as_deref().map(Workspace::load).transpose()?;
    let principal = app.tls()?.identity().name().to_owned();
    let mut placement = args.placement.to_record()?;
    if let Some(workspace) = &workspace {
        adopt_description(&mut args, workspace, &principal)?;
        placement = workspace.description.placement.as_ref().map(|it| it.to_record());
    }
    let paths = share_paths(&args.new_shares).inspect_err(|_| {
        if args.new_shares.dir().join(DOMAIN_ID_FILE).exists() {
            app.print_note(
                "An earlier run has written these shares, so keep them. If `conclave status` shows open nodes, the cluster is initialized.",
            );
        }
    })?;

    let members = args.members.iter().map(|member| member.to_proto(&args.start_codes));
    let plan = InitPlan {
        members: members.collect::<Result<_, _>>()?,
        domain: args.domain_name.clone(),
        account: args.account.clone(),
        shares: args.new_shares.shares.total,
        threshold: args.new_shares.shares.threshold,
        principal,
        placement,
    };
    let start_key = app.wait("waiting for the cluster", args.start_codes.check(client)).await?;
    let mut prepared = app.wait("preparing", start_key.prepare_init(client, &plan)).await?;
    if plan.placement.is_some() && prepared.placement.is_none() {
        return Err(CliError::Usage(
            "the node is too old for --regions; upgrade it first".to_owned(),
        ));
    }
    write_shares(
        &paths,
        std::mem::take(&mut prepared.operator_shares),
        &args.new_shares.recipients,
    )?;

    let domain_id = hex::encode(&prepared.domain_id);
    write_domain_id(&args.new_shares, &domain_id)?;
    let committed =
        app.wait("initializing", start_key.commit_init(client, &prepared.init_id)).await;
    let reply = committed.inspect_err(|_| explain_failed_init(app, args.new_shares.dir()))?;
    let ShareScheme { threshold, total } = args.new_shares.shares;
    let key = &prepared.audit_verifier_key;
    let json = json!({
        "domain_id": domain_id,
        "audit_verifier_key": key,
        "principal": plan.principal,
        "shares": paths,
        "share_threshold": threshold,
        "placement": prepared.placement.as_ref().map(placement_json),
    });
    app.show(&with_meta(json, &reply), |out| {
        let dir = args.new_shares.dir().display();
        writeln!(out, "The cluster is initialized. {} is its first operator.", plan.principal)?;
        if let Some(placement) = &prepared.placement {
            writeln!(out, "Allowed regions: {}", printable(&placement.regions.join(", ")))?;
            writeln!(out, "Goal {}", goal_line(placement))?;
        }
        writeln!(out, "\nGive the domain id to each client, so that the client refuses impostors:")?;
        writeln!(out, "  export CONCLAVE_DOMAIN_ID={domain_id}")?;
        writeln!(
            out,
            "Add the id to each node's configuration, so that the node joins no other cluster:"
        )?;
        match workspace {
            Some(_) => writeln!(out, "  conclave cluster set-domain-id {domain_id}")?,
            None => writeln!(out, "  domain_id = \"{domain_id}\"")?,
        }
        writeln!(out, "\nKeep the audit key, which verifies the audit log, outside the cluster:")?;
        writeln!(out, "  export CONCLAVE_AUDIT_KEY='{key}'")?;
        writeln!(
            out,
            "\nThe operator shares are in {dir}, any {threshold} of the {total} unseal."
        )?;
        writeln!(
            out,
            "There are no other copies: give each share to a different person.\n\
             Each person then confirms the share: `conclave operator prove --share-file FILE`. Then delete the files here."
        )?;
        writeln!(
            out,
            "\nAll nodes are open. A node that restarts without an HSM needs {threshold} shares:"
        )?;
        writeln!(
            out,
            "  conclave operator unseal --endpoints https://NODE:PORT --share-file FILE …"
        )?;
        if workspace.is_none() {
            writeln!(out, "\nNext, create principals: `conclave principal create NAME --role ROLE`")?;
        }
        Ok(())
    })?;
    // The result comes first, so that a failure below cannot look like a failed init.
    let Some(workspace) = workspace else { return Ok(()) };
    finish_description(app, &workspace, &domain_id, key).await.map_err(|error| {
        CliError::NotDone(format!(
            "the cluster is initialized, so keep the shares. But a later step has failed: {error}\n\
             Export the variables above, and create the missing clients with `conclave principal create`"
        ))
    })
}

/// Replaces the flags with the values of the description.
fn adopt_description(
    args: &mut InitArgs,
    workspace: &Workspace,
    principal: &str,
) -> Result<(), CliError> {
    let description = &workspace.description;
    if description.operator.as_ref() != principal {
        return Err(workspace.refuse(format!(
            "the operator is {}, but the client certificate names {principal}; use the operator's certificate",
            description.operator
        )));
    }
    for node in &description.nodes {
        let member = format!("{}={}", node.name, node.address.with_port(node.ports.peer));
        args.members.push(member.parse::<Member>().map_err(|error| workspace.refuse(error))?);
    }
    args.domain_name.clone_from(&description.domain_name);
    args.account.clone_from(&description.account);
    args.new_shares.shares = workspace.shares.unwrap_or(args.new_shares.shares);
    Ok(())
}

/// Saves the variables of the new domain, and applies the rest of the description.
async fn finish_description(
    app: &App,
    workspace: &Workspace,
    domain_id: &str,
    audit_key: &str,
) -> Result<(), CliError> {
    let env = files::export_line("CONCLAVE_DOMAIN_ID", domain_id)
        + &files::export_line("CONCLAVE_AUDIT_KEY", audit_key);
    let path = workspace.setup_dir().join(DOMAIN_ENV_FILE);
    files::create_private_dir(&workspace.setup_dir())?;
    files::write_output(Some(&path), env.as_bytes(), files::PUBLIC)?;
    workspace.save_initial_values()?;
    // A warning is a note that JSON output omits.
    app.print_warning(&format!("\n{} has both variables.", path.display()));

    let id: DomainId = domain_id.parse().map_err(|_| CliError::Protocol("no domain id"))?;
    let endpoints: Result<Vec<Endpoint>, _> =
        workspace.endpoints().iter().map(|url| url.parse()).collect();
    let client = app.client_options().create(endpoints?, Some(id), app.tls()?)?;
    for described in &workspace.description.clients {
        let name = &described.name;
        let roles: Vec<_> = described.roles.iter().map(|role| role.name().to_owned()).collect();
        let note = format!("Created the principal {name}: {}", roles.join(", "));
        let request =
            CreatePrincipalRequest { name: name.to_string(), roles, ..Default::default() };
        app.wait("creating the principals", client.create_principal(request)).await?;
        app.print_warning(&note);
    }
    if backup_layout(&workspace.description) == BackupLayout::SharedBucket {
        start_journal(app, &client).await;
    }
    Ok(())
}

/// A failure is only a warning, because nodes of an older version have no journal.
async fn start_journal(app: &App, client: &Client) {
    let request =
        SetBackupJournalRequest { mode: JournalMode::Follow.name().to_owned(), adopt: false };
    let set = app.wait("turning the key journal on", client.set_backup_journal(request)).await;
    app.print_warning(&match set {
        Ok(_) => "The key journal copies each new key version into the bucket.".to_owned(),
        Err(error) => format!(
            "warning: the key journal may be off: {error}. Run `conclave backup journal set follow`"
        ),
    });
}

/// Tells the operator to keep the shares after a failed commit. The outcome cannot be determined: a
/// status response may be stale or come from an impostor.
fn explain_failed_init(app: &App, dir: &Path) {
    app.print_note(&format!(
        "Keep the shares in {0}: if the cluster was initialized, no other shares unseal it. Run the command again with another \
         directory. If the second run succeeds, the shares in {0} are useless, and you can delete them.\n\
         The domain id of these shares is in {0}/{DOMAIN_ID_FILE}. Never take the id from an error, a status or a log: an \
         attacker can write there.",
        dir.display()
    ));
}
