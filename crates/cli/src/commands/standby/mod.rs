//! `conclave standby`: the manual failover between two sites.

#[cfg(target_os = "linux")]
mod lost_changes;
#[cfg(target_os = "linux")]
mod promote;
mod resume;

use clap::Subcommand;

use crate::app::App;
use crate::error::CliError;

#[derive(Debug, Subcommand)]
pub(crate) enum StandbyCommand {
    /// Make this stopped standby the only member, after the loss of the other region.
    ///
    /// Run the command on the standby, as the node's user. The command asks all members, and says
    /// whether writes may be lost. The old files are kept, and an interrupted run can be repeated.
    #[cfg(target_os = "linux")]
    Promote(promote::PromoteArgs),
    /// List the changes that a promotion has undone, from a disk of the lost region.
    #[cfg(target_os = "linux")]
    LostChanges(lost_changes::LostChangesArgs),
    /// Let fenced nodes serve again while a voter is missing.
    ///
    /// With this command, you state that nobody has promoted a standby. After a promotion, the
    /// command would let two groups serve with different keys. One operator share is enough.
    Resume(resume::ResumeArgs),
}

pub(crate) async fn run(app: &App, command: StandbyCommand) -> Result<(), CliError> {
    match command {
        #[cfg(target_os = "linux")]
        StandbyCommand::Promote(args) => promote::run(app, &args).await,
        #[cfg(target_os = "linux")]
        StandbyCommand::LostChanges(args) => lost_changes::run(app, &args).await,
        StandbyCommand::Resume(args) => resume::run(app, &args).await,
    }
}
