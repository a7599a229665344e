//! `conclave dev`: a throw-away cluster of real processes on loopback, initialized and unsealed.
//!
//! Dead nodes are not restarted, and the nodes never outlive the `dev` process. Once the cluster
//! serves, the command renames the client files into place and prints `ready`.

mod init;
mod layout;
mod nodes;
pub(crate) mod ports;
#[cfg(test)]
mod ports_tests;
mod softhsm;
mod topology;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use tokio::signal::unix::{SignalKind, signal};

use self::layout::Layout;
use self::nodes::Nodes;
use self::softhsm::DevSeal;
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

async fn serve(args: &DevArgs) -> Result<ExitCode, CliError> {
    let topology = Topology::parse(&args.topology)?;
    print_warning();
    let mut terminate = signal(SignalKind::terminate()).map_err(CliError::Runtime)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(CliError::Runtime)?;
    let sections = args.node_config.as_deref().map(read_text).transpose()?;
    let layout = Layout::create(
        args.dir.as_deref(),
        &topology.sites,
        args.snapshot_entries,
        args.seal,
        args.sigv4,
    )?;
    if let Some(sections) = sections {
        layout.extend_configurations(&sections)?;
    }
    let mut nodes = Nodes::start(&layout)?;
    let outcome = tokio::select! {
        outcome = initialize_and_run(args, &topology, &layout, &mut nodes) => outcome,
        _ = terminate.recv() => Ok(ExitCode::SUCCESS),
        _ = interrupt.recv() => Ok(ExitCode::SUCCESS),
    };
    nodes.stop().await;
    outcome
}

async fn initialize_and_run(
    args: &DevArgs,
    topology: &Topology,
    layout: &Layout,
    nodes: &mut Nodes,
) -> Result<ExitCode, CliError> {
    init::initialize_cluster(layout, nodes, topology.placement.as_ref()).await?;
    layout.publish(&nodes.pids())?;
    print_ready()?;
    match &args.exec {
        Some(command) => {
            let mut child = layout.shell(command).spawn().map_err(CliError::Runtime)?;
            tokio::select! {
                status = child.wait() => {
                    let code = status.map_err(CliError::Runtime)?.code().unwrap_or(1);
                    Ok(ExitCode::from(u8::try_from(code).unwrap_or(1)))
                }
                never = nodes.reap() => never,
            }
        }
        None => nodes.reap().await,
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
