//! `conclave cluster`: sets up machines from the *description* of a cluster, `cluster.toml`.
//!
//! 1. `request`, on each machine, creates the node's private key, which never leaves the machine.
//! 2. `configure`, on the operator's machine, writes a *setup file* for each node.
//! 3. `install`, on each machine, unpacks the setup file.
//! 4. After `conclave operator init`, `set-domain-id` binds each machine to the new domain.
//!
//! `up` runs these steps and those that follow, through a `session` on each machine. No other
//! command calls a node. The crate `conclave-setup` has the parsers and the generators.

mod certificates;
mod configure;
mod env_file;
mod install;
mod machine;
mod request;
mod seal_key;
mod session;
mod up;

use clap::Subcommand;

use self::configure::ConfigureArgs;
use self::install::{InstallArgs, SetDomainIdArgs};
use self::request::RequestArgs;
use self::session::SessionArgs;
use self::up::UpArgs;
use crate::{app::App, error::CliError};

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Set up a cluster on this machine, on others through ssh, or in Kubernetes; later, change or grow it.
    ///
    /// Each machine needs the package, and ssh must lead to root, or to a user with sudo without a
    /// password. The command checks all machines before it changes any. After an interruption, repeat it.
    ///
    /// A new cluster leaves the directory `safe`, with the CA's key and the operator shares. A later run
    /// applies new settings, nodes, clients and agents, repairs nodes, and renews your certificate, but never
    /// removes anything. Without the CA's key, share holders approve certificates of the issuing CA.
    Up(UpArgs),
    /// The part of `up` that runs on each machine. Its messages are no stable interface.
    #[command(hide = true)]
    Session(SessionArgs),
    /// On a node's machine: create the node's private key, and print a certificate request.
    ///
    /// Save the output as NAME.csr beside the description. A second run keeps the key.
    Request(RequestArgs),
    /// Write a setup file for each node, from the description and the certificate requests.
    ///
    /// The directory `setup` beside the description also gets the variables for the command line, and
    /// configurations for Prometheus and HAProxy. A second run keeps the certificates that still fit.
    /// After `operator init`, the command ignores clients, and needs no CA key to change a setting.
    Configure(ConfigureArgs),
    /// On a node's machine: check a setup file, and install the configuration and the certificates.
    ///
    /// The node keeps its certificate if the one in the setup file is older or has expired.
    Install(InstallArgs),
    /// On a node's machine: add the domain id to the configuration, so that the node joins no other cluster.
    SetDomainId(SetDomainIdArgs),
}

pub(crate) async fn run(app: &App, command: &ClusterCommand) -> Result<(), CliError> {
    match command {
        ClusterCommand::Up(args) => up::run(app, args).await,
        ClusterCommand::Session(args) => session::run(args).await,
        ClusterCommand::Request(args) => request::run(app, args),
        ClusterCommand::Configure(args) => configure::run(app, args),
        ClusterCommand::Install(args) => install::run(app, args),
        ClusterCommand::SetDomainId(args) => install::set_domain_id(app, args),
    }
}
