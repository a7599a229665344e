//! `conclave dev`: a throw-away cluster of real processes on loopback, initialized and unsealed.
//!
//! With `--domains`, each domain is such a cluster in a folder of its own.
//!
//! Dead nodes are not restarted, and the nodes never outlive the `dev` process. Once the cluster
//! serves, the command renames the client files into place and prints `ready`.

mod init;
mod layout;
mod linked;
mod nodes;
pub(crate) mod ports;
#[cfg(test)]
mod ports_tests;
mod shell;
mod softhsm;
mod topology;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use futures::future::{join_all, try_join_all};
use tokio::signal::unix::{SignalKind, signal};

use self::layout::Layout;
use self::linked::DevAgent;
use self::nodes::Nodes;
use self::shell::{Directory, Environment};
use self::softhsm::{DevSeal, SoftHsm};
use self::topology::{Topology, TopologyArgs};
use crate::error::CliError;
use crate::files::read_text;

#[derive(Clone, Debug, Args)]
pub(crate) struct DevArgs {
    /// A new or empty directory for the cluster; connect a shell with `. DIR/env`. By default, a
    /// temporary directory is used and removed at the end.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    topology: TopologyArgs,
    /// Log entries between snapshots, for every node.
    #[arg(long, value_name = "N")]
    snapshot_entries: Option<u64>,
    /// The protection of the node shares.
    #[arg(long, value_enum, default_value = "operator")]
    seal: DevSeal,
    /// Also accept access keys, at the addresses in CONCLAVE_SIGV4_ENDPOINTS.
    #[arg(long)]
    sigv4: bool,
    /// A file with further sections for every node's configuration, such as [audit].
    #[arg(long, value_name = "FILE")]
    node_config: Option<PathBuf>,
    /// Run a shell command against the cluster, then stop with the command's exit status.
    #[arg(long, value_name = "COMMAND")]
    exec: Option<String>,
}

/// Runs the cluster until Ctrl-C, SIGTERM, or the end of `--exec`.
///
/// The runtime uses only the main thread, because Linux sends the parent-death signal when the
/// *thread* that spawned a child exits.
pub(crate) fn run(args: &DevArgs) -> Result<ExitCode, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(CliError::Runtime)?;
    runtime.block_on(serve(args))
}

/// A domain with its files and processes.
struct Cluster {
    topology: Topology,
    layout: Layout,
    nodes: Nodes,
}

async fn serve(args: &DevArgs) -> Result<ExitCode, CliError> {
    let topologies = Topology::parse_all(&args.topology)?;
    linked::check_names(&topologies)?;
    print_warning();
    let mut terminate = signal(SignalKind::terminate()).map_err(CliError::Runtime)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(CliError::Runtime)?;
    let sections = args.node_config.as_deref().map(read_text).transpose()?;
    let softhsm = (args.seal == DevSeal::Pkcs11).then(SoftHsm::find).transpose()?;
    let directory = Directory::create(args.dir.as_deref())?;
    let mut layouts = Vec::new();
    for Topology { domain, sites, .. } in &topologies {
        let dir = match topologies.len() {
            1 => directory.path.clone(),
            _ => directory.path.join(domain),
        };
        let layout =
            Layout::create(dir, sites, args.snapshot_entries, softhsm.as_ref(), args.sigv4)?;
        if let Some(sections) = &sections {
            layout.extend_configurations(sections)?;
        }
        layouts.push(layout);
    }
    linked::write_link_files(&topologies.iter().zip(&layouts).collect::<Vec<_>>())?;
    let mut clusters = Vec::new();
    for (topology, layout) in topologies.into_iter().zip(layouts) {
        clusters.push(Cluster { nodes: Nodes::start(&layout)?, topology, layout });
    }
    let outcome = tokio::select! {
        outcome = initialize_and_run(args, &directory.path, &mut clusters) => outcome,
        _ = terminate.recv() => Ok(ExitCode::SUCCESS),
        _ = interrupt.recv() => Ok(ExitCode::SUCCESS),
    };
    join_all(clusters.iter_mut().map(|cluster| cluster.nodes.stop())).await;
    outcome
}

async fn initialize_and_run(
    args: &DevArgs,
    dir: &Path,
    clusters: &mut [Cluster],
) -> Result<ExitCode, CliError> {
    if let [Cluster { topology, layout, nodes }] = clusters {
        init::initialize_cluster(layout, nodes, topology).await?;
        layout.publish(&nodes.pids())?;
        let environment = layout.environment();
        return run_command(args, dir, &environment, clusters).await;
    }
    let starting = clusters.iter_mut().map(|Cluster { topology, layout, nodes }| {
        init::initialize_cluster(layout, nodes, topology)
    });
    let (operators, agent) = tokio::try_join!(try_join_all(starting), DevAgent::bind(dir))?;
    let domains: Vec<_> = clusters.iter().map(|it| (&it.topology, &it.layout)).collect();
    linked::link_all(&domains, &operators).await?;
    for Cluster { layout, nodes, .. } in clusters.iter() {
        layout.publish(&nodes.pids())?;
    }
    let (environment, serving) = agent.publish(&domains)?;
    tokio::select! {
        outcome = run_command(args, dir, &environment, clusters) => outcome,
        () = serving => Err(CliError::Server("the agent has stopped".to_owned())),
    }
}

/// Prints `ready`, and runs `--exec`. Never returns without a command.
async fn run_command(
    args: &DevArgs,
    dir: &Path,
    environment: &Environment,
    clusters: &mut [Cluster],
) -> Result<ExitCode, CliError> {
    print_ready()?;
    let command = async {
        let Some(command) = &args.exec else { return std::future::pending().await };
        environment.shell(command, dir).status().await
    };
    tokio::select! {
        status = command => {
            let code = status.map_err(CliError::Runtime)?.code().unwrap_or(1);
            Ok(ExitCode::from(u8::try_from(code).unwrap_or(1)))
        }
        _ = join_all(clusters.iter_mut().map(|cluster| cluster.nodes.reap())) => Ok(ExitCode::FAILURE),
    }
}

#[expect(clippy::print_stdout, reason = "scripts wait for this exact line")]
fn print_ready() -> Result<(), CliError> {
    use std::io::Write;
    println!("ready");
    std::io::stdout().flush().map_err(CliError::Stdout)
}

#[expect(clippy::print_stderr, reason = "for the person at the terminal")]
fn print_warning() {
    eprintln!(
        "conclave dev: THROW-AWAY KEYS. The CA key, the operator shares and all other keys are stored\n\
         together in one directory on this machine. Never put anything real into it."
    );
}
