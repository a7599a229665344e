//! `conclave residency`: evidence of the places where keys could have been.

pub(super) mod logs;
mod report;

use clap::Subcommand;

use crate::{app::App, error::CliError};

#[derive(Debug, Subcommand)]
pub(crate) enum ResidencyCommand {
    /// List every node and region that could ever have held a key, from the verified audit log.
    ///
    /// Without a key, the report covers the whole domain, with a verdict for each pinned key.
    /// A key with copies in linked domains needs the export of each of those domains.
    /// The exit code is 0 if the report is complete and shows no violation, 1 if not, and 5 if the
    /// log fails its verification.
    Report(report::ReportArgs),
}

pub(crate) async fn run(app: &App, command: ResidencyCommand) -> Result<(), CliError> {
    match command {
        ResidencyCommand::Report(args) => report::run(app, args).await,
    }
}
