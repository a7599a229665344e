//! `conclave backup`: creates, lists, verifies and restores backups. Only `create` and `journal`
//! need a cluster.

mod configured_journal;
mod create;
mod histories;
mod journal;
mod list;
mod lost_changes;
mod restore;
mod summary;
mod verify;

use clap::Subcommand;

use crate::{app::App, error::CliError};

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Write a backup of the running cluster, and verify it.
    Create(create::CreateArgs),
    /// List the backups in a folder or an S3 bucket, without verifying their data.
    List(list::ListArgs),
    /// Read backups completely, and check their signatures and hashes, and those of the key journal.
    Verify(verify::VerifyArgs),
    /// Create the data directory of one empty node from a backup, with k operator shares.
    ///
    /// Lists the changes that the restore would undo, and asks before writing anything.
    Restore(restore::RestoreArgs),
    /// Copy each new key version into the backup repository, so that a restore loses no key.
    #[command(subcommand)]
    Journal(journal::JournalCommand),
}

pub(crate) async fn run(app: &App, command: BackupCommand) -> Result<(), CliError> {
    match command {
        BackupCommand::Create(args) => create::run(app, &args).await,
        BackupCommand::List(args) => list::run(app, &args).await,
        BackupCommand::Verify(args) => verify::run(app, &args).await,
        BackupCommand::Restore(args) => restore::run(app, &args).await,
        BackupCommand::Journal(command) => journal::run(app, command).await,
    }
}
