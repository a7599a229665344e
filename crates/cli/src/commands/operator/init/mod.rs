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
//! 5. With the description of a cluster: save the domain's variables, and apply the rest (`finish.rs`).
//!
//! With a description, a run that was interrupted after step 4 goes on at step 5.

mod finish;
mod unfinished;

use std::path::{Path, PathBuf};

use clap::Args;
use conclave_client::{Client, Endpoint};
use conclave_inspect::health::query_open_nodes;
use conclave_pki::domain::DomainId;
use conclave_proto::v1::{InitPlan, PlacementStatus, StatusRequest, StatusResponse};
use conclave_seal::operator_share::OperatorShare;
use conclave_setup::{edited_keys, initial_values, keep_defaults};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use self::finish::NewCluster;
use super::shares::{
    DOMAIN_ID_FILE, NewSharesArgs, read_or_prompt, share_paths, write_domain_id, write_shares,
};
use crate::{
    app::App,
    commands::cluster_workspace::{DOMAIN_ENV_FILE, Workspace},
    commands::placement::{InitialPlacement, goal_line, placement_json},
    error::CliError,
    files,
    output::{printable, with_meta},
    start_codes::StartCodes,
    values::{Member, ShareScheme},
};

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// Take the members, names, shares, regions, first principals and terms from the description of a
    /// cluster, or from a directory with cluster.toml.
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
    /// The directory of the root CA, which signs the issuing CA. By default, `pki` beside the description.
    #[arg(long, value_name = "DIR", requires = "description")]
    pki: Option<PathBuf>,
    /// To finish an interrupted run whose shares are encrypted or handed out: a file with one share;
    /// repeat for k shares. By default, the command then prompts for them.
    #[arg(long = "share-file", value_name = "FILE", requires = "description")]
    share_files: Vec<PathBuf>,
}

/// An initialized domain.
struct Initialized {
    domain_id: String,
    audit_key: String,
    placement: Option<PlacementStatus>,
    shares: Vec<Zeroizing<String>>,
    /// The request id and the revision of the commit, if this run has made it.
    meta: Value,
}

pub(super) async fn run(app: &App, client: &Client, mut args: InitArgs) -> Result<(), CliError> {
    let Some(path) = &args.description else {
        return show(app, &args, &initialize(app, client, &args, None, None).await?);
    };
    let mut workspace = Workspace::load(path)?;
    adopt_description(&mut args, &workspace, app.tls()?.identity().name())?;
    let issuers = workspace.read_issuers()?;
    let earlier = unfinished::find(&workspace, args.new_shares.dir())?;
    let mut proved = None;
    if let Some(id) = earlier {
        let client = connect(app, &workspace, id)?;
        let asking = query_open_nodes(&client, StatusRequest { local_only: false });
        proved = app
            .wait("looking for the cluster of the earlier run", asking)
            .await
            .map(|status| (id, status));
    }
    let domain = match proved {
        Some((id, status)) => {
            if let Some(initial) = workspace.load_initial_values()? {
                keep_defaults(&mut workspace.description, &initial);
            }
            resume(app, &args, &workspace, id, status)?
        }
        None => initialize(app, client, &args, Some(&workspace), earlier).await?,
    };
    // The result comes first, so that a failure below cannot look like a failed init.
    show(app, &args, &domain)?;
    let finishing = async {
        save_variables(app, &workspace, &domain)?;
        let id = domain.domain_id.parse().map_err(|_| CliError::Protocol("no domain id"))?;
        let shares: Result<_, _> =
            domain.shares.iter().map(|text| OperatorShare::from_text(text)).collect();
        let shares = shares.map_err(|_| CliError::Protocol("an operator share is malformed"))?;
        let cluster = NewCluster {
            app,
            workspace: &workspace,
            client: connect(app, &workspace, id)?,
            shares,
        };
        cluster
            .finish(&args.pki.clone().unwrap_or_else(|| workspace.beside("pki")), issuers)
            .await?;
        unfinished::end(&workspace)
    };
    app.wait("applying the description", finishing).await.map_err(|error| {
        CliError::NotDone(format!(
            "the cluster is initialized, so keep the shares. But a later step has failed: {error}\n\
             Remove the cause, and run the same command again"
        ))
    })
}

/// Initializes the cluster. The shares are written to disk before the commit, because a cluster
/// without operator shares could never be unsealed again. `earlier` is the id of an unfinished run.
async fn initialize(
    app: &App,
    client: &Client,
    args: &InitArgs,
    workspace: Option<&Workspace>,
    earlier: Option<DomainId>,
) -> Result<Initialized, CliError> {
    let dir = args.new_shares.dir();
    let principal = app.tls()?.identity().name().to_owned();
    let placement = match workspace {
        Some(workspace) => workspace.description.placement.as_ref().map(|it| it.to_record()),
        None => args.placement.to_record()?,
    };
    if earlier.is_none() {
        share_paths(&args.new_shares).inspect_err(|_| {
        if dir.join(DOMAIN_ID_FILE).exists() {
            app.print_note(
                "An earlier run has written these shares, so keep them. If `conclave status` shows open nodes, the cluster is initialized.",
            );
        }
    })?;
    }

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
    let mut prepared = app.wait("preparing", start_key.prepare_init(client, &plan)).await.inspect_err(|_| {
 if earlier.is_some() { app.print_warning("The earlier run may have initialized the cluster, so keep its shares. Repeat the command once `conclave status` shows open nodes."); }
})?;
    if plan.placement.is_some() && prepared.placement.is_none() {
        return Err(CliError::Usage(
            "the node is too old for --regions; upgrade it first".to_owned(),
        ));
    }
    // Only empty nodes prepare a cluster, and their start codes have authenticated them.
    if let Some(id) = earlier {
        let unused = unfinished::set_aside(dir, id)?;
        app.print_warning(&format!(
            "These nodes never got the cluster of the earlier run. Its shares are now in {}.",
            unused.display()
        ));
    }
    let paths = share_paths(&args.new_shares)?;
    let domain_id = hex::encode(&prepared.domain_id);
    write_domain_id(&args.new_shares, &domain_id)?;
    workspace.map_or(Ok(()), |workspace| unfinished::begin(workspace, &domain_id))?;
    let signers = prepared.operator_shares.iter().take(plan.threshold as usize);
    let shares = signers.cloned().map(Zeroizing::new).collect();
    write_shares(
        &paths,
        std::mem::take(&mut prepared.operator_shares),
        &args.new_shares.recipients,
    )?;

    let committed =
        app.wait("initializing", start_key.commit_init(client, &prepared.init_id)).await;
    let reply = committed.inspect_err(|_| match workspace {
        Some(_) => app.print_note(&format!(
            "Keep the shares in {}, and run the same command again.",
            dir.display()
        )),
        None => explain_failed_init(app, dir),
    })?;
    Ok(Initialized {
        domain_id,
        audit_key: std::mem::take(&mut prepared.audit_verifier_key),
        placement: prepared.placement.take(),
        shares,
        meta: with_meta(json!({}), &reply),
    })
}

/// The domain of an earlier run. `status` is from a node that has proved `id`.
fn resume(
    app: &App,
    args: &InitArgs,
    workspace: &Workspace,
    id: DomainId,
    status: StatusResponse,
) -> Result<Initialized, CliError> {
    let threshold = args.new_shares.shares.threshold as usize;
    let mut files = args.share_files.clone();
    if files.is_empty() && args.new_shares.recipients.is_empty() {
        let kept: Vec<_> =
            args.new_shares.paths().into_iter().filter(|path| path.exists()).collect();
        files = kept.get(..threshold).unwrap_or_default().to_vec();
    }
    for key in workspace
        .load_initial_values()?
        .iter()
        .flat_map(|initial| edited_keys(initial, &workspace.description))
    {
        app.print_warning(&format!("warning: {key}: your edit has no effect if the earlier run has applied this part already"));
    }
    let terms = &workspace.description.terms;
    let needs_shares = terms.issuing_ca.is_some() || !terms.issuers.is_empty();
    Ok(Initialized {
        domain_id: id.to_string(),
        audit_key: status.audit_verifier_key,
        placement: status.placement.filter(|it| !it.regions.is_empty()),
        shares: if needs_shares { read_or_prompt(app, &files)? } else { Vec::new() },
        meta: json!({}),
    })
}

fn show(app: &App, args: &InitArgs, domain: &Initialized) -> Result<(), CliError> {
    let Initialized { domain_id, audit_key: key, placement, meta, .. } = domain;
    let ShareScheme { threshold, total } = args.new_shares.shares;
    let principal = app.tls()?.identity().name().to_owned();
    let mut json = json!({
        "domain_id": domain_id,
        "audit_verifier_key": key,
        "principal": principal,
        "shares": args.new_shares.paths(),
        "share_threshold": threshold,
        "placement": placement.as_ref().map(placement_json),
    });
    for (name, value) in meta.as_object().into_iter().flatten() {
        json[name] = value.clone();
    }
    app.show(&json, |out| {
        let dir = args.new_shares.dir().display();
        writeln!(out, "The cluster is initialized. {} is its first operator.", principal)?;
        if let Some(placement) = placement {
            writeln!(out, "Allowed regions: {}", printable(&placement.regions.join(", ")))?;
            writeln!(out, "Goal {}", goal_line(placement))?;
        }
        writeln!(out, "\nGive the domain id to each client, so that the client refuses impostors:")?;
        writeln!(out, "  export CONCLAVE_DOMAIN_ID={domain_id}")?;
        writeln!(
            out,
            "Add the id to each node's configuration, so that the node joins no other cluster:"
        )?;
        match args.description {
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
            "\nAll nodes are open. After a restart, a node with a key file, an HSM or another KMS as its seal opens by itself.\n\
             Any other node needs {threshold} shares:"
        )?;
        writeln!(
            out,
            "  conclave operator unseal --endpoints https://NODE:PORT --share-file FILE …"
        )?;
        if args.description.is_none() {
            writeln!(out, "\nNext, create principals: `conclave principal create NAME --role ROLE`")?;
        }
        Ok(())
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

fn save_variables(app: &App, workspace: &Workspace, domain: &Initialized) -> Result<(), CliError> {
    let env = files::export_line("CONCLAVE_DOMAIN_ID", &domain.domain_id)
        + &files::export_line("CONCLAVE_AUDIT_KEY", &domain.audit_key);
    let path = workspace.setup_dir().join(DOMAIN_ENV_FILE);
    workspace.save_initial_values(&initial_values(&workspace.description))?;
    files::write_output(Some(&path), env.as_bytes(), files::PUBLIC)?;
    app.print_progress(&format!("\n{} has both variables.", path.display()));
    Ok(())
}

/// A client that accepts only the nodes of the domain `id`.
fn connect(app: &App, workspace: &Workspace, id: DomainId) -> Result<Client, CliError> {
    let endpoints: Result<Vec<Endpoint>, _> =
        workspace.endpoints().iter().map(|url| url.parse()).collect();
    let endpoints = app.step_endpoints()?.unwrap_or(endpoints?);
    app.client_options().create(endpoints, Some(id), app.tls()?)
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
