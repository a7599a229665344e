//! `conclave backup`: creates, lists, verifies and restores backups. Only `create`, `journal` and
//! `import-keys` need a cluster.

#[cfg(target_os = "linux")]
mod create;
#[cfg(target_os = "linux")]
mod histories;
#[cfg(target_os = "linux")]
mod import_keys;
mod journal;
#[cfg(target_os = "linux")]
mod list;
#[cfg(target_os = "linux")]
mod lost_changes;
#[cfg(target_os = "linux")]
pub(crate) mod restore;
#[cfg(target_os = "linux")]
mod summary;
#[cfg(target_os = "linux")]
mod verify;

use clap::Subcommand;

use crate::{app::App, error::CliError};

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Write a backup of the running cluster, and verify it.
    #[cfg(target_os = "linux")]
    Create(create::CreateArgs),
    /// List the backups in a directory or an S3 bucket, without verifying their data.
    #[cfg(target_os = "linux")]
    List(list::ListArgs),
    /// Read backups completely, and check their signatures and hashes, and those of the key journal.
    #[cfg(target_os = "linux")]
    Verify(verify::VerifyArgs),
    /// Create the data directory of one empty node from a backup, with k operator shares.
    ///
    /// Replays the changes in the key journal, lists those that the restore would undo, and asks before
    /// writing anything.
    #[cfg(target_os = "linux")]
    Restore(restore::RestoreArgs),
    /// Add the keys that a restore has left in a repository to the running cluster, with k operator shares.
    ///
    /// New keys come back disabled. No existing key changes its state or its name. With --key or --account,
    /// destroyed keys come back too.
    #[cfg(target_os = "linux")]
    ImportKeys(import_keys::ImportKeysArgs),
    /// Copy each change into the backup repository, so that a restore returns the last state.
    #[command(subcommand)]
    Journal(journal::JournalCommand),
}

pub(crate) async fn run(app: &App, command: BackupCommand) -> Result<(), CliError> {
    match command {
        #[cfg(target_os = "linux")]
        BackupCommand::Create(args) => create::run(app, &args).await,
        #[cfg(target_os = "linux")]
        BackupCommand::List(args) => list::run(app, &args).await,
        #[cfg(target_os = "linux")]
        BackupCommand::Verify(args) => verify::run(app, &args).await,
        #[cfg(target_os = "linux")]
        BackupCommand::Restore(args) => restore::run(app, &args).await,
        #[cfg(target_os = "linux")]
        BackupCommand::ImportKeys(args) => import_keys::run(app, &args).await,
        BackupCommand::Journal(command) => journal::run(app, command).await,
    }
}
