//! `conclave backup`: creates, lists, verifies and restores backups. Only `create`, `journal` and
//! `import-keys` need a cluster.

mod create;
mod histories;
mod import_keys;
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
    /// Replays the changes in the key journal, lists those that the restore would undo, and asks before
    /// writing anything.
    Restore(restore::RestoreArgs),
    /// Add the keys that a restore has left in a repository to the running cluster, with k operator shares.
    ///
    /// New keys come back disabled. No existing key changes its state or its name.
    ImportKeys(import_keys::ImportKeysArgs),
    /// Copy each change into the backup repository, so that a restore returns the last state.
    #[command(subcommand)]
    Journal(journal::JournalCommand),
}

pub(crate) async fn run(app: &App, command: BackupCommand) -> Result<(), CliError> {
    match command {
        BackupCommand::Create(args) => create::run(app, &args).await,
        BackupCommand::List(args) => list::run(app, &args).await,
        BackupCommand::Verify(args) => verify::run(app, &args).await,
        BackupCommand::Restore(args) => restore::run(app, &args).await,
        BackupCommand::ImportKeys(args) => import_keys::run(app, &args).await,
        BackupCommand::Journal(command) => journal::run(app, command).await,
    }
}
