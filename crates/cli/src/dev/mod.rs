//! `conclave dev`: a throw-away cluster of real processes on loopback, initialized and unsealed.
//!
//! With `--domains`, each domain is such a cluster in a directory of its own.
//!
//! Dead nodes are not restarted, and the nodes never outlive the `dev` process. Once the cluster
//! serves, the command renames the client files into place, opens the agent's port, and prints
//! `ready`.

mod accounts;
mod agent;
mod console;
mod exec;
mod init;
mod key_store;
mod layout;
mod linked;
mod nodes;
pub(crate) mod ports;
#[cfg(test)]
mod ports_tests;
mod shell;
mod softhsm;
mod topology;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use futures::future::{Either, join_all, try_join_all};

use self::agent::{DevAgent, DevAgentArgs};
use self::exec::SignalCodes;
use self::key_store::DevKeyStore;
use self::layout::Layout;
use self::nodes::Nodes;
use self::shell::{Directory, Environment};
use self::softhsm::{DevSeal, SoftHsm};
use self::topology::{Topology, TopologyArgs};
use crate::agent::Domains;
use crate::app::StopSignals;
use crate::error::CliError;
use crate::output::stderr;

#[derive(Clone, Debug, Args)]
pub(crate) struct DevArgs {
    /// A new or empty directory for the cluster; connect a shell with `. DIR/env`. By default, a
    /// temporary directory is used and removed at the end.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    topology: TopologyArgs,
    #[command(flatten)]
    agent: DevAgentArgs,
    /// Serve the web console, print its link, and open the link on a desktop. Also makes a
    /// backup. A single node still warns `backup-on-data-disk`, because the backup shares its disk.
    #[arg(long)]
    console: bool,
    /// Leave the operator shares unproved, as `operator init` does. `doctor` then fails until you
    /// run `operator prove`.
    #[arg(long, env = "CONCLAVE_DEV_UNPROVED_SHARES")]
    unproved_shares: bool,
    /// Log entries between snapshots, for every node.
    #[arg(long, value_name = "N")]
    snapshot_entries: Option<u64>,
    /// The protection of the node shares.
    #[arg(long, value_enum, default_value = "operator")]
    seal: DevSeal,
    /// Connect the key store `main`, a SoftHSM token, and create the key alias/hsm-example in it.
    #[arg(long)]
    key_store: bool,
    /// Also accept access keys, at the addresses in CONCLAVE_SIGV4_ENDPOINTS.
    #[arg(long)]
    sigv4: bool,
    /// A file with further sections for every node's configuration, such as [audit].
    #[arg(long, value_name = "FILE")]
    node_config: Option<PathBuf>,
    /// Run a shell command against the cluster, then stop with the command's exit status. SIGTERM
    /// and Ctrl-C also end the command.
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
    let agent = DevAgent::reserve(&args.agent, topologies.len() > 1)?;
    print_warnings(agent.as_ref().is_some_and(|agent| agent.has_dummy_credentials));
    let mut signals = StopSignals::install()?;
    let sections =
        args.node_config.as_deref().map(conclave_server::Config::read_text).transpose()?;
    let has_hsm_seals = args.seal == DevSeal::Pkcs11;
    let softhsm = (has_hsm_seals || args.key_store).then(SoftHsm::find).transpose()?;
    let directory = Directory::create(args.dir.as_deref())?;
    let mut layouts = Vec::new();
    for Topology { domain, sites, further_accounts, .. } in &topologies {
        let dir = match topologies.len() {
            1 => directory.path.clone(),
            _ => directory.path.join(domain),
        };
        let for_store = softhsm.as_ref().filter(|_| args.key_store);
        let store = for_store.map(|softhsm| DevKeyStore::create(softhsm, &dir)).transpose()?;
        let for_seals = store.as_ref().map(|store| &store.softhsm).or(softhsm.as_ref());
        let for_seals = for_seals.filter(|_| has_hsm_seals);
        let mut layout = Layout::create(dir, sites, args.snapshot_entries, for_seals, args.sigv4)?;
        if let Some(store) = store {
            let _ = writeln!(stderr(), "conclave dev: {}", store.describe());
            layout.add_key_store(store)?;
        }
        if args.seal == DevSeal::File {
            layout.add_key_files()?;
        }
        for account in further_accounts {
            account.principals().iter().try_for_each(|name| layout.add_client(name))?;
            let _ = writeln!(stderr(), "conclave dev: {}", account.describe());
        }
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
    let outcome = start_and_run(args, &directory.path, &mut clusters, agent, &mut signals).await;
    join_all(clusters.iter_mut().map(|cluster| cluster.nodes.stop())).await;
    outcome
}

async fn start_and_run(
    args: &DevArgs,
    dir: &Path,
    clusters: &mut [Cluster],
    agent: Option<DevAgent>,
    signals: &mut StopSignals,
) -> Result<ExitCode, CliError> {
    let is_test_suite = args.exec.is_some() && args.agent.agent.is_some();
    let codes = if is_test_suite { SignalCodes::Shell } else { SignalCodes::Released };
    let starting = async {
        initialize(args, clusters).await?;
        let published = publish(dir, clusters, agent).await?;
        if args.console {
            let layouts = clusters.iter().map(|cluster| &cluster.layout);
            try_join_all(layouts.map(console::back_up)).await?;
        }
        Ok::<_, CliError>(published)
    };
    let (environment, serving) = tokio::select! {
        started = starting => started?,
        signal = signals.next() => return Ok(codes.before_command(exec::to_signal(signal).as_raw())),
    };
    let _console = if args.console { Some(console::start(dir, &environment).await?) } else { None };
    print_ready()?;
    let running = async {
        let Some(command) = &args.exec else {
            signals.next().await;
            return Ok(ExitCode::SUCCESS);
        };
        exec::run(environment.shell(command, dir), signals, codes).await.map_err(CliError::Runtime)
    };
    tokio::select! {
        outcome = running => outcome,
        () = serving => Err(CliError::Server("the agent has stopped".to_owned())),
        _ = join_all(clusters.iter_mut().map(|cluster| cluster.nodes.reap())) => Ok(ExitCode::FAILURE),
    }
}

/// Initializes all domains, and links several domains to each other.
async fn initialize(args: &DevArgs, clusters: &mut [Cluster]) -> Result<(), CliError> {
    let starting = clusters.iter_mut().map(|Cluster { topology, layout, nodes }| {
        init::initialize_cluster(layout, nodes, topology, !args.unproved_shares)
    });
    let operators = try_join_all(starting).await?;
    if clusters.len() > 1 {
        linked::link_all(&domains(clusters), &operators).await?;
    }
    Ok(())
}

/// Writes the files of the clients, then opens the agent's port, and writes `cluster.json` last.
/// Returns the variables, in which the first domain is the default, and the future that serves.
async fn publish(
    dir: &Path,
    clusters: &[Cluster],
    agent: Option<DevAgent>,
) -> Result<(Environment, impl Future<Output = ()> + use<>), CliError> {
    let first = &clusters[0];
    let mut environment = first.layout.environment();
    let serving = if let Some(agent) = agent {
        let key = agent.write_credentials(dir, &first.topology.domain, &mut environment)?;
        let routes = if clusters.len() > 1 {
            for Cluster { layout, .. } in clusters {
                layout.publish_client_files(&layout.environment())?;
            }
            let routes =
                linked::publish_profiles(dir, &domains(clusters), &mut environment).await?;
            environment.write(dir)?;
            routes
        } else {
            first.layout.publish_client_files(&environment)?;
            let (client, tls) = first.layout.dev_client()?;
            match agent.has_dummy_credentials {
                true => Domains::single_for_any_region(&client, tls),
                false => Domains::single(&client, tls),
            }
        };
        Either::Left(agent.open(dir, key, routes).await?)
    } else {
        first.layout.publish_client_files(&environment)?;
        Either::Right(std::future::pending())
    };
    for Cluster { layout, nodes, .. } in clusters {
        layout.publish_description(&nodes.pids())?;
    }
    Ok((environment, serving))
}

fn domains(clusters: &[Cluster]) -> Vec<(&Topology, &Layout)> {
    clusters.iter().map(|cluster| (&cluster.topology, &cluster.layout)).collect()
}

#[expect(clippy::print_stdout, reason = "scripts wait for this exact line")]
fn print_ready() -> Result<(), CliError> {
    println!("ready");
    std::io::stdout().flush().map_err(CliError::Stdout)
}

#[expect(clippy::print_stderr, reason = "for the person at the terminal")]
fn print_warnings(has_dummy_credentials: bool) {
    eprintln!(
        "conclave dev: THROW-AWAY KEYS. The CA key, the operator shares and all other keys are stored\n\
         together in one directory on this machine. Never put anything real into it."
    );
    eprintln!(
        "conclave dev: Unlike a real cluster, deletion protection is OFF, so keys in use can be deleted."
    );
    if has_dummy_credentials {
        eprintln!(
            "conclave dev: The agent accepts ANY credentials, so every user of this machine can use the keys."
        );
    }
}
