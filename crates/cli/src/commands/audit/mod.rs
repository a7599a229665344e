//! `conclave audit`: lists, exports, verifies and archives the audit log.

mod approvals;
mod archive;
mod export;
mod filters;
mod follow;
mod heads;
pub(crate) mod history;
mod list;
mod receipt;
pub(crate) mod search;
mod shipping;
mod verify;

use std::path::PathBuf;

use clap::Subcommand;

use crate::{app::App, commands::answers::usage, error::CliError};

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// List the newest matching entries, in commit order.
    ///
    /// With a key, lists only the entries about the key and its current aliases; the lookup of the
    /// key adds a DescribeKey entry. With --request-id, lists only the entries of one request.
    List(list::ListArgs),
    /// Sum the requests for a key or of a principal by day, action and outcome.
    Usage(usage::UsageArgs),
    /// List the keys, grants, roles and trusts that nobody has used for 90 days.
    Unused(usage::UnusedArgs),
    /// Find first uses of a key, new source networks, and jumps in decryptions or denials.
    ///
    /// Compares each day of a principal with the 35 days before. Findings do not change the exit code.
    Unusual(usage::UnusualArgs),
    /// Export the log for offline verification: whole, incrementally or continuously.
    Export(export::ExportArgs),
    /// Verify that no entry was changed, dropped or reordered, in exports or in the cluster.
    Verify(verify::VerifyArgs),
    /// Write a proof that one entry is in the log, without revealing other entries.
    Receipt(receipt::ReceiptArgs),
    /// Verify a receipt offline. For the erasure of a key, also print its scope.
    VerifyReceipt {
        /// The receipt.
        #[arg(long = "in", value_name = "FILE")]
        file: PathBuf,
    },
    /// Show the size of the log, and how far the log is archived and shipped.
    Status,
    /// Find missing and repeated events in the files of a SIEM, offline.
    ///
    /// Without --to, the command cannot find events that are missing at the end.
    Gaps(shipping::GapsArgs),
    /// Print entries as CloudTrail events, for example to fill a gap in a SIEM.
    Events(shipping::EventsArgs),
    /// Verify exports, then remove the oldest exported entries from all nodes.
    Archive(archive::ArchiveArgs),
}

pub(crate) async fn run(app: &App, command: AuditCommand) -> Result<(), CliError> {
    let searches = matches!(command, AuditCommand::List(_) | AuditCommand::Receipt(_));
    if !searches && !app.request_id_filter().is_empty() {
        app.print_warning(
            "warning: --request-id selects or checks no entry here; only `audit list` and `audit receipt` search for a request",
        );
    }
    match command {
        AuditCommand::List(args) => list::run(app, args).await,
        AuditCommand::Usage(args) => usage::usage(app, args).await,
        AuditCommand::Unused(args) => usage::unused(app, &args).await,
        AuditCommand::Unusual(args) => usage::unusual(app, &args).await,
        AuditCommand::Export(args) => export::run(app, &args).await,
        AuditCommand::Verify(args) => verify::run(app, &args).await,
        AuditCommand::Receipt(args) => receipt::create(app, &args).await,
        AuditCommand::VerifyReceipt { file } => receipt::verify(app, &file),
        AuditCommand::Status => shipping::status(app).await,
        AuditCommand::Gaps(args) => shipping::gaps(app, &args),
        AuditCommand::Events(args) => shipping::events(app, &args).await,
        AuditCommand::Archive(args) => archive::run(app, args).await,
    }
}
