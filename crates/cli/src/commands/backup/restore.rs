//! `conclave backup restore`: builds the data directory of one empty node from a backup.
//!
//! The command verifies the backup, lists the losses, and then works like `conclave recover begin`.

use std::path::PathBuf;

use clap::Args;
use conclave_backup::{Location, Manifest, Repository};
use conclave_pki::domain::DomainId;
use conclave_seal::operator_share::OperatorShare;
use conclave_server::recovery::{self, RecoveryInput};
use serde_json::json;
use zeroize::Zeroizing;

use super::{
    lost_changes::{LostChanges, read_history},
    summary::{to_json, to_text},
};
use crate::{
    app::App,
    commands::{operator::shares::read_shares, recover},
    error::CliError,
};

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// A folder, or s3://BUCKET/PREFIX.
    location: Location,
    /// The id of the backup. The default is the newest backup.
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// The configuration of the new node. The command creates the configured data_dir.
    #[arg(long, value_name = "FILE", required_unless_present = "dry_run")]
    config: Option<PathBuf>,
    /// A file with an operator share; repeat for k shares. The shares stay on this machine.
    #[arg(long = "share-file", value_name = "FILE", required = true)]
    share_files: Vec<PathBuf>,
    /// A file from `conclave audit export` that is newer than the backup, to list the losses.
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Verify the backup and the shares, list the losses, and stop.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Confirm without a prompt that the old cluster is permanently gone, and accept the losses.
    #[arg(long)]
    yes: bool,
}

const OLD_NODES_WARNING: &str = "\nThe old nodes must never run again: two clusters would create \
two histories. To rehearse a restore, use `conclave drill restore`.\n";

pub(super) async fn run(app: &App, args: &RestoreArgs) -> Result<(), CliError> {
    let shares = read_shares(&args.share_files)?;
    let repository = Repository::open(&args.location)?;
    let id = &repository.select(args.backup.as_deref()).await?.pop().unwrap_or_default();
    let signed = repository.manifest(id).await.map_err(|defect| defect.of(id))?;
    let manifest = signed.authenticate(domain_of(&shares)?).map_err(|defect| defect.of(id))?;
    let backup = app.wait("verifying the backup", repository.download(manifest)).await?;
    recovery::open_backup(&signed, &backup, &shares)?;

    let mut lost = LostChanges::after(manifest);
    if let Some(path) = &args.history {
        read_history(path, std::slice::from_ref(manifest), |index, entry| lost.add(index, entry))?;
    }
    let mut report = to_text(manifest);
    let ids = repository.ids().await?;
    for newer in ids.iter().rev().take_while(|newer| *newer != id) {
        match add_newer_backup(&repository, manifest, newer, &shares, &mut lost).await {
            Ok(()) => break,
            Err(error) => report += &format!("\nThe newer backup {newer} was not used: {error}\n"),
        }
    }
    report += &lost.to_text();
    let mut json = json!({ "backup": to_json(manifest), "undone": lost.to_json() });
    let (Some(config), false) = (&args.config, args.dry_run) else {
        return app.show(&json, |out| write!(out, "{report}"));
    };

    let source =
        RecoveryInput::Snapshot { file: backup.snapshot(), audit: backup.audit_dir().to_owned() };
    let summary = app.wait("reading", recovery::inspect(&source)).await?;
    app.show_for_review(&(report + OLD_NODES_WARNING + "\n"), !args.yes)?;
    if !args.yes {
        recover::confirm(&summary.domain)?;
    }
    let created = recovery::begin(&source, &summary, config, &shares);
    let created = app.wait("creating the data directory", created).await?;
    json["node"] = json!(created.node);
    json["data_dir"] = json!(created.data_dir);
    json["raft_id"] = json!(created.raft_id);
    app.show(&json, |out| recover::write_next_steps(out, &created, config, &summary))
}

/// The first id of the domain that the shares belong to.
fn domain_of(shares: &[Zeroizing<String>]) -> Result<DomainId, CliError> {
    let share = OperatorShare::from_text(shares.first().map_or("", |text| text));
    Ok(share.map_err(|error| CliError::Usage(error.to_string()))?.domain)
}

async fn add_newer_backup(
    repository: &Repository,
    backup: &Manifest,
    id: &str,
    shares: &[Zeroizing<String>],
    lost: &mut LostChanges,
) -> Result<(), CliError> {
    let signed = repository.manifest(id).await.map_err(|defect| defect.of(id))?;
    let newer = signed.authenticate(backup.domain).map_err(|defect| defect.of(id))?;
    let snapshot = repository.download_snapshot(newer).await?;
    let keyring = recovery::open_backup(&signed, &snapshot, shares)?;
    lost.add_backup(repository, backup, newer, &keyring).await
}
