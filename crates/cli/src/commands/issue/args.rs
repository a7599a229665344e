//! The arguments of `conclave pki issue`.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use conclave_backup::Location;
use conclave_pki::RegionName;

use crate::commands::identity::widening::ChangeArgs;
use crate::commands::pki::days;

#[derive(Debug, Args)]
pub(crate) struct IssueArgs {
    /// The type of certificate: clients call the API, nodes serve the API.
    #[arg(value_enum)]
    pub(super) kind: IssueKind,
    /// The client's or node's name.
    pub(super) name: String,
    /// The directory with ca.pem, and with ca.key unless share holders approve.
    #[arg(long)]
    pub(super) dir: PathBuf,
    /// The directory to write to; the directory of the CA by default.
    #[arg(long, value_name = "DIR")]
    pub(super) out: Option<PathBuf>,
    /// A certificate request from `conclave pki request`.
    #[arg(long, value_name = "FILE")]
    pub(super) request: Option<PathBuf>,
    /// A DNS name or address that clients reach the node by; repeat for several.
    #[arg(long = "host", value_name = "HOST")]
    pub(super) hosts: Vec<String>,
    /// The region of the node, for policies, the audit log and the status. A request cannot choose
    /// the region.
    #[arg(long)]
    pub(super) region: Option<RegionName>,
    /// The validity period of a certificate of the offline CA. The issuing CA follows its terms.
    #[arg(
        long,
        default_value_t = 365,
        value_parser = days(),
        conflicts_with_all = ["save_change", "share_files", "approvals", "from"]
    )]
    pub(super) days: u32,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// Sign a node's request offline, with the issuing CA in these backups: a directory, or
    /// s3://BUCKET/PREFIX. Needs k operator shares and Linux. The certificate works only for the node
    /// of a restore or a recovery.
    #[arg(long, value_name = "BACKUPS", conflicts_with_all = ["save_change", "approvals"])]
    pub(super) from: Option<Location>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum IssueKind {
    Client,
    Node,
}

impl IssueArgs {
    pub(super) fn out_dir(&self) -> &Path {
        self.out.as_deref().unwrap_or(&self.dir)
    }
}
