//! The options of `conclave drill`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use conclave_backup::Location;
use conclave_client::Endpoint;
use conclave_pki::RegionName;

use crate::key_arg::OptionalKeyArg;
use crate::time::parse_ms;

#[derive(Debug, Subcommand)]
pub(crate) enum DrillCommand {
    /// Take the leader away, and measure the failover.
    Leader(FailoverArgs),
    /// Take one node away.
    Node {
        /// The name of the node.
        name: String,
        #[command(flatten)]
        args: FailoverArgs,
    },
    /// Take all nodes of a zone away.
    Zone {
        /// The zone, as in `conclave node list`. Write REGION/ZONE if two regions use the name.
        zone: String,
        #[command(flatten)]
        args: FailoverArgs,
    },
    /// Take all nodes of a region away.
    Region {
        /// The region, as in `conclave node list`.
        region: RegionName,
        #[command(flatten)]
        args: FailoverArgs,
    },
    /// Restore a backup into a throw-away node on this machine, and decrypt with that node.
    ///
    /// KEY is a symmetric key that is older than the backup; by default, the first key of the canary.
    /// With a key journal, the drill also decrypts under the newest saved key.
    /// The node holds all keys of the domain in memory, so use a machine as trusted as a node.
    #[cfg(target_os = "linux")]
    Restore(RestoreArgs),
    /// End the running drill and its fault.
    Abort,
    /// List the latest drills.
    List,
}

#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    /// Run only the preflight.
    #[arg(long)]
    pub(super) check: bool,
    /// The longest acceptable recovery time, such as 500ms or 2s. The default is 2s for the leader
    /// or a node, 3s for a zone or a region, 5s with --balancer, and 60s for a restore.
    #[arg(long = "rto", value_name = "DURATION", value_parser = parse_ms)]
    pub(super) rto_ms: Option<u64>,
    /// The directory for the report, as HTML and as JSON.
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub(super) report_dir: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct FailoverArgs {
    #[command(flatten)]
    pub(super) report: ReportArgs,
    /// The duration of the fault, 3s to 60s.
    #[arg(long = "duration", value_name = "DURATION", default_value = "5s", value_parser = parse_ms)]
    pub(super) lease_ms: u64,
    /// How long to measure before the fault and after the recovery, 1s to 60s.
    #[arg(long = "baseline", value_name = "DURATION", default_value = "3s", value_parser = parse_ms)]
    pub(super) baseline_ms: u64,
    /// Cut off a node with an HSM too, instead of stopping it. A zone or a region is always cut off.
    #[arg(long)]
    pub(super) isolate: bool,
    /// Send the canary through this load balancer for the API port, such as https://kms.example.com:7400.
    ///
    /// The endpoints must still be the nodes, which the drill observes directly.
    #[arg(long, value_name = "URL")]
    pub(super) balancer: Option<Endpoint>,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    pub(super) report: ReportArgs,
    /// The backups: a directory, or s3://BUCKET/PREFIX.
    #[arg(long, value_name = "LOCATION")]
    pub(super) from: Location,
    /// The id of the backup. The default is the backup that `backup restore` would take.
    #[arg(long, value_name = "ID")]
    pub(super) backup: Option<String>,
    /// A file with an operator share; repeat for k shares. By default, the command prompts. The
    /// shares stay on this machine.
    #[arg(long = "share-file", value_name = "FILE")]
    pub(super) share_files: Vec<PathBuf>,
    /// The region of this machine, for the audit log. Required if the domain has allowed regions.
    #[arg(long, value_name = "REGION")]
    pub(super) region: Option<RegionName>,
    /// A file with sections [key_stores.NAME], such as a node's configuration. The drill logs in to
    /// these stores with the PINs in the backup, and tests their objects. It tests no other store.
    #[arg(long, value_name = "FILE")]
    pub(super) key_stores: Option<PathBuf>,
    #[command(flatten)]
    pub(super) key: OptionalKeyArg,
}
