//! `conclave audit`: lists, exports and verifies the audit log.

mod approvals;
mod export;
mod heads;
mod list;
mod stream;
mod verify;

use clap::Subcommand;

pub(crate) use self::verify::read_export;
use crate::{app::App, error::CliError};

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// List the newest matching entries, in commit order.
    ///
    /// With a key, lists only the entries about the key and its current aliases; the lookup of the
    /// key adds a DescribeKey entry. With --request-id, lists only the entries of one request.
    List(list::ListArgs),
    /// Export the whole log to a file for offline verification.
    Export(export::ExportArgs),
    /// Verify that no entry was changed, dropped or reordered, in an export or in the cluster.
    Verify(verify::VerifyArgs),
}

pub(crate) async fn run(app: &App, command: AuditCommand) -> Result<(), CliError> {
    match command {
        AuditCommand::List(args) => list::run(app, args).await,
        AuditCommand::Export(args) => export::run(app, &args).await,
        AuditCommand::Verify(args) => verify::run(app, &args).await,
    }
}
