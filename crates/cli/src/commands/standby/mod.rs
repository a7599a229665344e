//! `conclave standby`: the manual failover between two sites.

mod resume;

use clap::Subcommand;

use crate::app::App;
use crate::error::CliError;

#[derive(Debug, Subcommand)]
pub(crate) enum StandbyCommand {
    /// Let fenced nodes serve again while a voter is missing.
    ///
    /// With this command, you state that nobody has promoted a standby. After a promotion, the
    /// command would let two groups serve with different keys. One operator share is enough.
    Resume(resume::ResumeArgs),
}

pub(crate) async fn run(app: &App, command: StandbyCommand) -> Result<(), CliError> {
    match command {
        StandbyCommand::Resume(args) => resume::run(app, &args).await,
    }
}
