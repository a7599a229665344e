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

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use conclave_pki::RegionName;
use conclave_proto::record::Placement;
use conclave_seal::membership::SurvivalGoal;
use tokio::signal::unix::{SignalKind, signal};

use self::layout::Layout;
use self::nodes::Nodes;
use self::softhsm::DevSeal;
use crate::error::CliError;
use crate::files::read_text;

#[derive(Clone, Debug, Args)]
pub(crate) struct DevArgs {
    /// A new or empty directory for the cluster; connect a shell with `. DIR/env`. By default, a
    /// temporary directory is used and removed at the end.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// The region of each node, such as eu,eu,us. By default, every node has the region local.
    #[arg(long, value_delimiter = ',', value_name = "REGION,...")]
    regions: Vec<RegionName>,
    /// The zone of each node, such as a,a,b,b,c. By default, each node has a zone with its name.
    #[arg(long, value_delimiter = ',', value_name = "ZONE,...")]
    zones: Vec<String>,
    /// Allow only these regions, with the survival goal zone, region or standby.
    #[arg(long, value_name = "GOAL")]
    survive: Option<SurvivalGoal>,
    /// Allow only these regions, and keep the leader in this one.
    #[arg(long, value_name = "REGION")]
    home: Option<RegionName>,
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
    print_warning();
    let mut terminate = signal(SignalKind::terminate()).map_err(CliError::Runtime)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(CliError::Runtime)?;
    let sections = args.node_config.as_deref().map(read_text).transpose()?;
    let layout = Layout::create(
        args.dir.as_deref(),
        &node_regions(args)?,
        &args.zones,
        args.snapshot_entries,
        args.seal,
        args.sigv4,
    )?;
    if let Some(sections) = sections {
        layout.extend_configurations(&sections)?;
    }
    let mut nodes = Nodes::start(&layout)?;
    let outcome = tokio::select! {
        outcome = initialize_and_run(args, &layout, &mut nodes) => outcome,
        _ = terminate.recv() => Ok(ExitCode::SUCCESS),
        _ = interrupt.recv() => Ok(ExitCode::SUCCESS),
    };
    nodes.stop().await;
    outcome
}

/// The regions of the nodes, one for each node.
fn node_regions(args: &DevArgs) -> Result<Vec<RegionName>, CliError> {
    let nodes = usize::from(args.nodes);
    if ![0, nodes].contains(&args.zones.len()) {
        return Err(CliError::Usage(format!(
            "--zones needs one zone for each of the {nodes} nodes"
        )));
    }
    match args.regions.len() {
        0 => Ok(vec!["local".parse()?; nodes]),
        count if count == nodes => Ok(args.regions.clone()),
        count => Err(CliError::Usage(format!(
            "--regions needs one region for each of the {nodes} nodes, but has {count}"
        ))),
    }
}

/// `None` without `--survive` and `--home`.
fn placement(args: &DevArgs) -> Result<Option<Placement>, CliError> {
    let mut regions: Vec<String> = node_regions(args)?.iter().map(ToString::to_string).collect();
    regions.sort();
    regions.dedup();
    Ok((args.survive.is_some() || args.home.is_some()).then(|| Placement {
        regions,
        survive: args.survive.map(|goal| goal.to_string()).unwrap_or_default(),
        home: args.home.as_ref().map(ToString::to_string).unwrap_or_default(),
        changed_ms: 0,
    }))
}

async fn initialize_and_run(
    args: &DevArgs,
    layout: &Layout,
    nodes: &mut Nodes,
) -> Result<ExitCode, CliError> {
    init::initialize_cluster(layout, nodes, placement(args)?).await?;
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
