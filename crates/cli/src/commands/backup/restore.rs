//! `conclave backup restore`: builds the data directory of one empty node from a backup.
//!
//! The command verifies the backup, reads the key journal, lists the losses, and then works like
//! `conclave recover begin`.

use std::{fmt::Display, path::PathBuf, sync::Arc};

use clap::Args;
use conclave_backup::{
    AuditLoss, BackupError, Catalog, Defect, DownloadedBackup, Location, Manifest, Repository,
    SignedManifest,
};
use conclave_history::{JournalSummary, PlanError, open_backup};
use conclave_pki::domain::DomainId;
use conclave_seal::{operator_share::OperatorShare, pool::PoolError};
use conclave_server::recovery::{self, ConfiguredRepository, DomainTerms, RecoveryInput};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::{
    histories::{describe_split, describe_superseded, with_history},
    lost_changes::LostChanges,
    summary::{to_json, to_text},
};
use crate::{
    app::App,
    commands::{
        operator::shares::read_or_prompt,
        recover::{
            self, RecoveryFlags, journal_flags::TimeLimit, key_stores, saved_keys,
            serving::ServingMembers,
        },
    },
    error::CliError,
    output::printable,
    recovery_file,
    time::{now_ms, utc},
};

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// A directory, or s3://BUCKET/PREFIX.
    location: Location,
    /// The id of the backup. The default is the newest backup of the latest history; each recovery,
    /// restore or promotion begins a history. The key journal continues any backup, so use --until to go back.
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// The configuration of the new node. The command creates the configured data_dir.
    #[arg(long, value_name = "FILE", required_unless_present = "dry_run")]
    config: Option<PathBuf>,
    /// A file with an operator share; repeat for k shares. By default, the command prompts for
    /// shares. The shares stay on this machine.
    #[arg(long = "share-file", value_name = "FILE")]
    share_files: Vec<PathBuf>,
    /// A file from `conclave audit export` that is newer than the backup, to list the losses;
    /// repeat for incremental exports.
    #[arg(long, value_name = "FILE")]
    history: Vec<PathBuf>,
    #[command(flatten)]
    limit: TimeLimit,
    /// Verify the backup and the shares, list the losses, and stop.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Confirm without a prompt that the old cluster is permanently gone, and accept the losses.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    flags: RecoveryFlags,
}

const OTHER_BACKUP_HINT: &str =
    "\n`conclave backup verify` names the newest valid backup; choose it with --backup.";
const OLD_NODES_WARNING: &str = "\nThe old nodes must never run again: two clusters would create \
two histories. To rehearse a restore, use `conclave drill restore`.\n";

pub(super) async fn run(app: &App, args: &RestoreArgs) -> Result<(), CliError> {
    let mut journal_options = args.limit.options(&args.flags.options())?;
    if let (Some(config), false) = (&args.config, args.dry_run) {
        recovery::check_unused(config)?;
    }
    let repository = Repository::open_to_read(&args.location).await?;
    let id = &match args.limit.until_ms()?.filter(|_| args.backup.is_none()) {
        Some(until_ms) => select_before(&repository, until_ms).await?,
        None => repository.select(args.backup.as_deref()).await?.pop().unwrap_or_default(),
    };
    let shares = read_or_prompt(app, &args.share_files)?;
    let domain = domain_of(&shares)?;
    let (signed, backup, audit_loss) = app
        .wait("verifying", download(&repository, id, domain))
        .await
        .map_err(|error| match CliError::from(error) {
            CliError::Unproven(message) => CliError::Unproven(message + OTHER_BACKUP_HINT),
            error => error,
        })?;
    let mut options = args.flags.options();
    if let Some(loss) = audit_loss.as_ref().filter(|_| !options.accept_audit_loss) {
        if let Defect::Unreachable { .. } = loss.defect {
            return Err(CliError::NotDone(format!(
                "backup {id} was not read: {}\nIf the store never delivers this file, --accept-audit-loss restores the keys without {}.",
                printable(&loss.defect.to_string()),
                describe_entries(loss)
            )));
        }
        return Err(CliError::Unproven(format!(
            "backup {id} cannot be restored: {}{OTHER_BACKUP_HINT}\nBackups share their audit files. \
             If you have no intact copy, --accept-audit-loss restores the keys without {}.",
            printable(&loss.defect.to_string()),
            describe_entries(loss)
        )));
    }
    if let Some(config) = &args.config {
        recovery::check_target(config, &DomainTerms::read(&backup.keys)?, &options)?;
    }
    let keyring = open_backup(&signed, &backup.keys, &shares).map_err(|it| open_error(it, id))?;
    let manifest = signed.unauthenticated();

    let source =
        RecoveryInput::Snapshot { file: backup.snapshot(), audit: backup.audit_dir().to_owned() };
    let configured = match &args.config {
        Some(config) => ConfiguredRepository::open(config, domain, Some(&args.location)).await?,
        None => ConfiguredRepository::default(),
    };
    journal_options.unread_reason = configured.failure;
    journal_options.empty_location = configured.empty;
    let repositories: Vec<_> = [&repository].into_iter().chain(&configured.repository).collect();
    let saved = recovery::read_saved_keys(&source, &repositories, &shares, &journal_options);
    let saved = Arc::new(app.wait("reading the key journal", saved).await?);
    options.saved_keys = Some(Arc::clone(&saved));
    if let (Err(error), None) = (repository.check_versions_listed(), &args.backup) {
        return Err(CliError::NotDone(format!(
            "{}\nTo go on with the visible files alone, add --backup {id}.",
            printable(&error.to_string())
        )));
    }

    let mut report = to_text(manifest) + &saved_keys::to_text(saved.summary());
    report += &key_stores::to_text(&saved.key_stores);
    if let Some(configured) = &configured.repository {
        report += &describe_newer_backup(
            configured,
            manifest,
            backup.last_recovery().time_ms,
            saved.summary(),
        )
        .await;
    }
    if let Some(loss) = &audit_loss {
        report += &format!(
            "\nWARNING: The domain gives up {}, because {}. Keep your exports, and a copy of this repository.\n",
            describe_entries(loss),
            printable(&loss.defect.to_string())
        );
    }
    let mut newer = Vec::new();
    let catalog = repository.catalog().await.unwrap_or_else(|error| {
        report += &format!("\nNewer backups were not used: {}\n", printable(&error.to_string()));
        Catalog::default()
    });
    report += &match describe_superseded(&catalog, id) {
        Some(superseded) => {
            format!("\nWARNING: {superseded} This restore abandons that history.\n")
        }
        None => describe_split(&catalog),
    };
    if let Some(path) = app.client_options().recovery_file {
        let seen_ms = recovery_file::read(path, app.domain().unwrap_or(domain))?;
        if seen_ms > backup.last_recovery().time_ms {
            report += &format!(
                "\nWARNING: {} shows a recovery, restore or promotion at {}, and backup {id} is of an earlier history.\n",
                path.display(),
                utc(seen_ms)
            );
        }
    }
    let mut skip = |id: &str, reason: &dyn Display| {
        report +=
            &format!("\nThe newer backup {id} was not used: {}\n", printable(&reason.to_string()));
    };
    for other in catalog.after(id).into_iter().rev() {
        match &other.manifest {
            Ok(signed) => newer.push(signed.clone()),
            Err(defect) => skip(&other.id, defect),
        }
    }
    let mut lost = LostChanges::after(manifest, &newer, saved.summary());
    if !args.history.is_empty() {
        lost.add_history(&args.history, manifest, app.audit_key().ok())?;
    }
    let archived = lost.add_archive(app, manifest).await;
    for signed in &newer {
        let Manifest { id, checkpoint, .. } = signed.unauthenticated();
        if lost.uncovered.contains(&checkpoint.head)
            && let Err(error) =
                add_newer_backup(&repository, manifest, signed, &shares, &mut lost).await
        {
            skip(id, &error);
        }
    }
    let archive_failure = archived.err().map(|error| error.to_string());
    if let Some(reason) = &archive_failure {
        report += &format!("\nWARNING: The audit archive was not read to its end: {reason}\n");
    }
    // The list is advice, and its failure must not stop a restore.
    let inventory = recovery::read_inventory(&backup, &keyring, &saved);
    match app.wait("reading", inventory).await {
        Ok(inventory) => lost.clients.add_inventory(&inventory, now_ms()),
        Err(error) => report += &format!("\nExpired certificates are not listed: {error}\n"),
    }
    drop(keyring);
    lost.add_journal(saved.summary());
    report += &lost.to_text();
    let describe = |mut json: Value| {
        json["backup"] = with_history(to_json(manifest), catalog.get(id));
        json["journal"] = saved_keys::to_json(saved.summary());
        json["key_stores"] = key_stores::to_json(&saved.key_stores);
        json["lost_audit"] = json!(audit_loss.as_ref().map(audit_loss_json));
        json["undone"] = lost.to_json();
        if let Some(reason) = &archive_failure {
            json["undone"]["archive_failure"] = json!(reason);
        }
        json
    };
    let (Some(config), false) = (&args.config, args.dry_run) else {
        return app.show(&describe(json!({})), |out| write!(out, "{report}"));
    };

    let summary = app.wait("reading", recovery::inspect(&source)).await?;
    recovery::check_begin(config, &summary, &options)?;
    let serving = ServingMembers::find(app, config, saved.recovered(), &shares, &options).await?;
    let asks = serving.needs_prompt(args.yes);
    app.show_for_review(&(report + OLD_NODES_WARNING + "\n"), asks)?;
    serving.to_text().inspect(|warning| app.print_warning(warning));
    if asks {
        recover::confirm(&summary.domain)?;
    }
    let created = recovery::begin(&source, &summary, config, &shares, &options);
    let created = app.wait("creating the data directory", created).await?;
    let mut json = describe(recover::created_json(&created));
    json["serving_members"] = serving.to_json();
    app.show(&json, |out| recover::write_next_steps(out, &created, config))
}

/// The backup that a restore would have taken at `until_ms`.
async fn select_before(repository: &Repository, until_ms: u64) -> Result<String, CliError> {
    let catalog = repository.catalog().await?;
    catalog.last_before(until_ms).map(|manifest| manifest.id.clone()).ok_or_else(|| {
        CliError::NotDone(format!(
            "{} has no backup from before {}; `conclave backup list` shows how far back you can go",
            repository.location(),
            utc(until_ms)
        ))
    })
}

/// Warns of a backup in the configured location that the restore does not reach. The retention there
/// deletes the objects that all its own backups cover.
async fn describe_newer_backup(
    configured: &Repository,
    backup: &Manifest,
    recovery_ms: u64,
    journal: &JournalSummary,
) -> String {
    let reached = journal.replay.as_ref().map_or(backup.log_index, |replay| replay.log_index);
    // The reading of the journal has reported a store that fails.
    let catalog = configured.catalog().await.unwrap_or_default();
    let own = catalog.backups().iter().filter(|it| it.recovery_ms == Some(recovery_ms));
    let newest = own
        .filter_map(|it| it.manifest.as_ref().ok()?.authenticate(backup.domain).ok())
        .next_back();
    match newest
        .filter(|it| it.log_index > reached && !(1..=reached).contains(&it.last_change_index))
    {
        Some(Manifest { id, .. }) => format!(
            "\nWARNING: {} has the newer backup {id}. Restore that one, unless you want the older state.\n",
            printable(&configured.location().to_string())
        ),
        None => String::new(),
    }
}

fn describe_entries(AuditLoss { entries, .. }: &AuditLoss) -> String {
    format!("the audit entries {} to {}", entries.start, entries.end - 1)
}

fn audit_loss_json(AuditLoss { entries, defect }: &AuditLoss) -> Value {
    json!({ "first": entries.start, "end": entries.end, "reason": defect.to_string() })
}

/// Names the backup `id` if another backup may fit the shares.
fn open_error(error: PlanError, id: &str) -> CliError {
    CliError::NotDone(match error {
        PlanError::Share { position, reason: PoolError::OtherGeneration { given, wanted } } => {
            format!(
                "backup {id} needs operator shares of generation {wanted}, but the share given in \
                 position {position} is of generation {given}. Use the backup's shares, or choose \
                 another backup with --backup; `conclave backup list` shows their generations"
            )
        }
        PlanError::Share { reason: PoolError::Wrong { .. }, .. } => format!(
            "cannot open backup {id}: {error}\nAfter a restore, two sets of shares can have the \
             same generation."
        ),
        error => return error.into(),
    })
}

/// The first id of the domain that the shares belong to.
pub(crate) fn domain_of(shares: &[Zeroizing<String>]) -> Result<DomainId, CliError> {
    let share = OperatorShare::from_text(shares.first().map_or("", |text| text));
    Ok(share.map_err(|error| CliError::Usage(error.to_string()))?.domain)
}

/// Copies the backup `id`, as far as it is intact.
pub(crate) async fn download(
    repository: &Repository,
    id: &str,
    domain: DomainId,
) -> Result<(SignedManifest, DownloadedBackup, Option<AuditLoss>), BackupError> {
    let signed = repository.manifest(id).await.map_err(|defect| defect.of(id))?;
    let manifest = signed.authenticate(domain).map_err(|defect| defect.of(id))?;
    let (backup, audit_loss) = repository.download_what_is_left(manifest).await?;
    Ok((signed, backup, audit_loss))
}

async fn add_newer_backup(
    repository: &Repository,
    backup: &Manifest,
    signed: &SignedManifest,
    shares: &[Zeroizing<String>],
    lost: &mut LostChanges,
) -> Result<(), CliError> {
    let newer = signed.authenticate(backup.domain);
    let newer = newer.map_err(|defect| CliError::Unproven(defect.to_string()))?;
    let snapshot = repository.download_snapshot(newer).await?;
    let keyring = open_backup(signed, &snapshot.keys, shares)?;
    lost.add_backup(repository, backup, newer, &keyring).await
}
