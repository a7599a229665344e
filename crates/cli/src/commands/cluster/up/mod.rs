//! `conclave cluster up`: runs the steps from empty machines to a cluster, or those that an existing
//! cluster lacks.
//!
//! `conclave_setup::up` has the rules. Here, `survey` collects their facts, and `steps` carries out
//! their plan, on the `machines` and in the `cluster`. `directory` has the files on this machine.
//! `certify` and `people` get their certificates through `issuance`. `helm` puts pods in the place of
//! the machines.

mod certify;
mod cluster;
mod connection;
mod directory;
mod helm;
mod issuance;
mod machines;
mod people;
mod site;
mod steps;
mod summary;
mod survey;
mod validation;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use conclave_backup::Location;
use conclave_pki::NodeName;
use conclave_setup::up::{
    Facts, InitProgress, Plan, ROUNDS_MAX, SAFE, Step, administrator, first_description, plan,
};
use conclave_setup::{SshTarget, check_archive, initial_values, review_edits};

use self::cluster::Cluster;
use self::directory::Directory;
use self::machines::Machines;
use self::site::Site;
use self::summary::Advice;
use super::configure::check_configs;
use crate::commands::cluster_workspace::{DESCRIPTION_FILE, Workspace, refuse};
use crate::{app::App, error::CliError, output::printable};

#[derive(Debug, Args)]
pub(crate) struct UpArgs {
    /// The machines of a new cluster, for which the command writes cluster.toml. By default, those in
    /// cluster.toml, or this machine alone.
    #[arg(value_name = "[USER@]HOST")]
    hosts: Vec<SshTarget>,
    /// Where a new cluster keeps its backups and its audit archive: s3://BUCKET/PREFIX, or a directory
    /// that all machines mount. For S3, the nodes get your AWS_* variables. By default, each node
    /// keeps backups on its own disk.
    #[arg(long, value_name = "LOCATION")]
    backup_to: Option<Location>,
    /// Run the nodes in Kubernetes, with these values of the Helm chart. Uses helm, and the current
    /// context of kubectl.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["hosts", "backup_to"])]
    helm: Option<PathBuf>,
    /// The chart for --helm, as a directory or a .tgz file. By default, the one in the package.
    #[arg(long, value_name = "PATH", requires = "helm")]
    chart: Option<PathBuf>,
    /// The directory with the CA's key and the operator shares. By default, `safe`.
    #[arg(long, value_name = "DIR")]
    safe: Option<PathBuf>,
    /// Replace this member if its machine has no data; repeat for several. Check first that its disk is
    /// not merely unmounted.
    #[arg(long, value_name = "NODE")]
    replace: Vec<NodeName>,
    /// A file with the output of `conclave operator approve`, for the certificates or the nodes that an
    /// earlier run has asked for; repeat for several.
    #[arg(long = "approval", value_name = "FILE")]
    approvals: Vec<PathBuf>,
    /// Change an existing cluster without a prompt.
    #[arg(long)]
    yes: bool,
}

impl Site for Machines<'_> {
    async fn survey(&mut self, cluster: &Cluster<'_>) -> Result<Facts, CliError> {
        survey::survey(self, cluster).await
    }

    async fn carry_out(&mut self, step: &Step, cluster: &Cluster<'_>) -> Result<(), CliError> {
        steps::carry_out(step, self, cluster).await
    }

    async fn finish(&mut self, cluster: &Cluster<'_>) -> Result<Advice, CliError> {
        steps::save_start_codes(self, cluster).await.map(|()| Advice::default())
    }
}

pub(super) async fn run(app: &App, args: &UpArgs) -> Result<(), CliError> {
    let safe = args.safe.clone().unwrap_or_else(|| SAFE.into());
    if let Some(values) = &args.helm {
        let opened = helm::open(app, values, args.chart.as_deref(), safe).await;
        let (mut pods, directory) =
            opened.map_err(|error| CliError::Hinted(Box::new(error), "Nothing was changed."))?;
        let cluster = open_cluster(app, &directory, pods.endpoints(), args);
        let result = converge(&mut pods, &cluster, args).await;
        directory.hand_over();
        return result;
    }
    if std::path::Path::new(helm::IDENTITY_FILE).exists() {
        return Err(CliError::Usage(
            "this directory's cluster runs in Kubernetes; name its values with --helm".to_owned(),
        ));
    }
    let workspace = load_or_describe(args, &safe)?;
    check_description(app, &workspace)?;
    let directory = Directory::open(workspace, safe)?;
    let cluster = open_cluster(app, &directory, directory.workspace.endpoints(), args);
    let mut machines = Machines::new(&directory.workspace.description);
    app.print_warning("Checking the machines.");
    let result = converge(&mut machines, &cluster, args).await;
    directory.hand_over();
    result
}

fn open_cluster<'a>(
    app: &'a App,
    directory: &'a Directory,
    endpoints: Vec<String>,
    args: &'a UpArgs,
) -> Cluster<'a> {
    let (caller, _) = administrator(&directory.workspace.description);
    Cluster { app, directory, endpoints, caller, approval_files: &args.approvals }
}

/// The description in this directory, or a new one that is not saved yet.
fn load_or_describe(args: &UpArgs, safe: &std::path::Path) -> Result<Workspace, CliError> {
    let path = PathBuf::from(DESCRIPTION_FILE);
    let location = args.backup_to.as_ref().map(ToString::to_string);
    let hosts = match &args.hosts[..] {
        [] if path.exists() && location.is_none() => return Workspace::load(&path),
        [] if location.is_none() && safe.join(DESCRIPTION_FILE).exists() => {
            return Workspace::parse(path, &Workspace::load(safe)?.text);
        }
        [] => vec![connection::own_name().parse().map_err(|error| {
            CliError::Usage(format!("this machine's name is unusable ({error}); give its address"))
        })?],
        hosts => hosts.to_vec(),
    };
    let text = first_description(&hosts, location.as_deref());
    if path.exists() {
        let workspace = Workspace::load(&path)?;
        if workspace.text == text {
            return Ok(workspace);
        }
        return Err(workspace.refuse(
            "describes other machines or settings; edit that file, and run `conclave cluster up` without hosts and --backup-to",
        ));
    }
    if safe.join(DESCRIPTION_FILE).exists() {
        return Err(refuse(
            safe,
            "belongs to an existing cluster; leave out the hosts and --backup-to, or name another safe for a new cluster",
        ));
    }
    Workspace::parse(path, &text)
}

fn check_description(app: &App, workspace: &Workspace) -> Result<(), CliError> {
    let description = &workspace.description;
    check_archive(description).map_err(|error| workspace.refuse(error))?;
    let mut hosts = BTreeSet::new();
    if let Some(node) = description.nodes.iter().find(|node| !hosts.insert(&node.ssh.host)) {
        return Err(
            workspace.refuse(format!("node {}: each node needs its own machine", node.name))
        );
    }
    check_configs(workspace)?.iter().for_each(|warning| app.report_warning(warning));
    if workspace.load_initial_values()?.is_none() {
        workspace.read_issuers()?;
    }
    Ok(())
}

/// Notes about the edits that no step carries out. The rules deal with new and missing clients.
fn check_edits(workspace: &Workspace) -> Result<Vec<String>, CliError> {
    let Some(mut initial) = workspace.load_initial_values()? else { return Ok(Vec::new()) };
    let present = initial_values(&workspace.description);
    if let Some(key) =
        ["domain_name", "account"].iter().find(|it| initial.get(**it) != present.get(**it))
    {
        return Err(workspace.refuse(format!(
            "{key} is part of every key's ARN, and cannot change; undo the edit"
        )));
    }
    initial.retain(|key, _| !key.starts_with("clients.") || present.contains_key(key));
    for (key, roles) in present.into_iter().filter(|(key, _)| key.starts_with("clients.")) {
        initial.entry(key).or_insert(roles);
    }
    Ok(review_edits(&initial, &workspace.description))
}

/// Plans and acts in rounds, until no step is left.
async fn converge(
    site: &mut impl Site,
    cluster: &Cluster<'_>,
    args: &UpArgs,
) -> Result<(), CliError> {
    let (app, directory) = (cluster.app, cluster.directory);
    let description = &directory.workspace.description;
    let mut done = Vec::new();
    let mut began_empty = None;
    directory.check_safe(args.safe.is_some())?;
    let edits = check_edits(&directory.workspace)?;
    let is_listed =
        |name: &String| description.nodes.iter().any(|it| it.name.as_ref() == name.as_str());
    let mut replaceable: BTreeSet<_> = args.replace.iter().map(ToString::to_string).collect();
    if let Some(name) = replaceable.iter().find(|name| !is_listed(name)) {
        return Err(directory.workspace.refuse(format!("has no node {name} for --replace")));
    }
    if people::needs_readmission(cluster)? {
        let step = format!(
            "give {} a new certificate and the new key {}, in place of expired or lost ones",
            cluster.caller,
            directory.tls_files_of(cluster.caller).key.display()
        );
        review(cluster, &[format!("  {step}")], args.yes)?;
        app.print_warning(&format!("- {step}"));
        people::readmit_administrator(cluster).await?;
        done.push(step);
    }
    cluster.prepare().await?;
    // A run that initializes the cluster goes on without a question.
    let is_in_use = directory.init_progress() == InitProgress::Finished;
    for _ in 0..ROUNDS_MAX {
        // ssh may prompt, so no spinner runs here.
        let surveyed = site.survey(cluster).await;
        let planned = surveyed.and_then(|mut facts| {
            let is_empty = facts.nodes.values().all(|node| !node.has_data);
            facts.is_initialized_now = *began_empty.get_or_insert(is_empty);
            facts.replaceable_nodes = replaceable.clone();
            let refused = |refusal| CliError::NotDone(printable(&format!("{refusal}")));
            Ok((plan(description, &facts).map_err(refused)?, facts))
        });
        let (Plan { steps, mut notes }, facts) =
            planned.map_err(|error| match done.is_empty() {
                true => CliError::Hinted(Box::new(error), "Nothing was changed."),
                false => error,
            })?;
        if steps.is_empty() {
            let mut members = facts.cluster.iter().flat_map(|cluster| cluster.members.keys());
            let has_updated_safe = directory.save_settings(members.all(is_listed))?;
            if !has_updated_safe && !done.is_empty() {
                notes.push(
                    "a restore needs the present description; copy cluster.toml into the safe"
                        .to_owned(),
                );
            }
            if let Some(known) = &facts.cluster {
                people::keep_current(cluster, known, &mut done, &mut notes).await;
            }
            let advice = site.finish(cluster).await?;
            notes.extend(edits);
            return summary::show(cluster, &facts, &done, &notes, &advice).await;
        }
        if is_in_use {
            review_plan(cluster, &steps, &notes, args.yes)?;
        }
        for step in &steps {
            app.print_warning(&printable(&format!("- {step}")));
            site.carry_out(step, cluster).await.map_err(|error| match error {
                CliError::Hinted(..) => error,
                _ if matches!(step, Step::RequestApprovals(_)) => error,
                _ => CliError::Hinted(Box::new(error), "Remove the cause, and repeat the command."),
            })?;
            done.push(step.to_string());
            if let Step::ReplaceNode(name) = step {
                replaceable.remove(name);
            }
        }
    }
    Err(CliError::NotDone(
        "the machines keep changing; check that no other program manages their configuration, and repeat the command".to_owned(),
    ))
}

/// Shows the plan for a cluster that may be in use, and asks. The holder of the safe is the second
/// person for whoever has edited the description, and so must see who gets in.
fn review_plan(
    cluster: &Cluster<'_>,
    steps: &[Step],
    notes: &[String],
    is_confirmed: bool,
) -> Result<(), CliError> {
    let mut lines = Vec::new();
    for step in steps {
        lines.push(format!("  {step}"));
        if let Step::Certify { nodes, clients } = step {
            lines.extend(describe_newcomers(&cluster.directory.workspace, nodes, clients));
        }
    }
    lines.extend(notes.iter().map(|note| format!("NOTE  {note}")));
    review(cluster, &lines, is_confirmed)
}

fn review(cluster: &Cluster<'_>, plan: &[String], is_confirmed: bool) -> Result<(), CliError> {
    let lines: String = plan.iter().map(|line| printable(line) + "\n").collect();
    let text = format!("The cluster exists. The plan:\n{lines}");
    cluster.app.show_for_review(&text, !is_confirmed)?;
    if is_confirmed { Ok(()) } else { cluster.app.confirm("Carry it out?") }
}

fn describe_newcomers(workspace: &Workspace, nodes: &[String], clients: &[String]) -> Vec<String> {
    let description = &workspace.description;
    let mut lines = Vec::new();
    for node in description.nodes.iter().filter(|it| nodes.contains(&it.name.to_string())) {
        lines.push(format!("    {}: a node on {}, which gets the root key", node.name, node.ssh));
    }
    for client in description.clients.iter().filter(|it| clients.contains(&it.name.to_string())) {
        let name = &client.name;
        let place = match description.agents.iter().find(|agent| agent.client == *name) {
            Some(agent) => format!("on {}", agent.ssh),
            None if workspace.beside(format!("{name}.csr")).exists() => {
                format!("of whoever made {name}.csr")
            }
            None => format!("pki/{name}.key"),
        };
        let roles: Vec<_> = client.roles.iter().map(|role| role.name()).collect();
        lines.push(format!("    {name}: the roles [{}], for the key {place}", roles.join(", ")));
    }
    lines
}
