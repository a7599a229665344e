//! `conclave backup verify`: checks backups and the key journal offline, without any secret.

use std::path::PathBuf;

use clap::Args;
use conclave_backup::{
    BackupError, Catalog, Defect, Journal, JournalFault, JournalProblem, JournalStart, Location,
    Manifest, ObjectName, Repository, VerifiedSegments,
};
use conclave_pki::domain::DomainId;
use conclave_seal::membership::LastRecovery;
use serde_json::{Value, json};

use super::{
    histories::{describe_split, describe_superseded, with_history},
    lost_changes::read_history,
    summary::{require_domain, to_json},
};
use crate::{app::App, error::CliError, output::printable, time::utc};

const HIDDEN_ADVICE: &str = "A restore reads the old versions of these files, but only until a \
lifecycle rule removes them. Find out who has deleted them, and remove the markers as \
docs/reference/s3.md describes.";
const OWN_OBJECTS_ADVICE: &str = "A restore goes on without these objects of the key journal. If \
the cluster that wrote them still runs, make a new backup, which has their keys; this failure ends \
when the older backups are deleted. A restored cluster may lack the keys: back it up, and verify \
again.";
const OTHER_OBJECTS_ADVICE: &str = "These objects of the key journal are not of the backups' \
history, so the cluster may lack their keys, and no new backup helps. To get the keys, put intact \
copies back, and run `conclave backup import-keys`. To give the keys up, move the objects out of keys/; for a missing \
object, move the later objects of its history.";

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// A directory, or s3://BUCKET/PREFIX.
    location: Location,
    /// The id of one backup. By default, all backups are verified.
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// A later file from `conclave audit export`; repeat for incremental exports. Each backup must
    /// be a prefix of this history.
    #[arg(long, value_name = "FILE")]
    history: Vec<PathBuf>,
}

pub(super) async fn run(app: &App, args: &VerifyArgs) -> Result<(), CliError> {
    let domain = require_domain(app)?;
    let repository = Repository::open_to_read(&args.location).await?;
    let (mut valid, mut earlier, mut failures) = (Vec::new(), Vec::new(), Vec::new());
    let (mut segments, mut has_foreign) = (VerifiedSegments::new(), false);
    let mut has_unreadable = false;
    // A single backup can be verified without a listing.
    let catalog = repository.catalog().await.unwrap_or_default();
    let first_id = find_first_domain_id(&catalog, domain);
    for id in repository.select(args.backup.as_deref()).await? {
        match app
            .wait("verifying", verify(&repository, &id, (domain, first_id), &mut segments))
            .await
        {
            Ok((manifest, is_current)) => {
                earlier.extend((!is_current).then_some(id));
                valid.push(manifest);
            }
            Err(ref failure @ BackupError::Invalid { ref defect, .. }) => {
                has_unreadable |= matches!(defect, Defect::Unreadable { .. });
                has_foreign |= matches!(defect, Defect::Foreign { .. });
                failures.push(printable(&failure.to_string()));
            }
            Err(error) => return Err(error.into()),
        }
    }
    let journal = verify_journal(app, &repository, &catalog, &valid, &mut failures);
    let journal = app.wait("verifying", journal).await?;
    failures.extend(describe_hidden(&repository, journal.as_ref()));
    let reach_ms = |backup: &Manifest| {
        journal.as_ref().map_or(backup.checkpoint.time_ms, |it| it.reach_ms(backup))
    };
    let restorable_until = valid.last().map(|newest| utc(reach_ms(newest)));
    let restorable =
        restorable_until.as_ref().map(|time| format!("The domain is restorable until {time}."));
    if let (Some(newest), Some(journal), None) = (valid.last(), &journal, &args.backup) {
        let history = catalog.get(&newest.id).and_then(|listed| listed.recovery_ms);
        let reach_ms = journal.reach_ms(newest);
        let mut own = journal
            .objects
            .iter()
            .filter(|it| it.span.is_some() && Some(it.recovery_ms) == history);
        failures.extend(own.find(|it| it.time_ms > reach_ms).map(|object| {
            format!("No valid backup leads to {}, so a restore cannot replay the changes from there on.", object.name)
        }));
    }
    let remarks = find_remarks(&repository, args.backup.is_none()).await;
    if !failures.is_empty() {
        failures.extend(remarks.iter().map(|remark| format!("Also, {}.", printable(remark))));
        failures.push(match valid.last() {
            Some(newest) => format!("The newest valid backup is {}.", newest.id),
            None if has_foreign => "No valid backup was found for this domain id.".to_owned(),
            None if has_unreadable => {
                "No valid backup was found among the readable ones.".to_owned()
            }
            None => "No valid backup was found. Make a new backup.".to_owned(),
        });
        failures.extend(valid.last().and_then(|newest| describe_superseded(&catalog, &newest.id)));
        failures.extend(restorable);
        return Err(CliError::Unproven(failures.join("\n")));
    }
    repository
        .check_versions_listed()
        .map_err(|error| CliError::NotDone(printable(&error.to_string())))?;
    if !args.history.is_empty() {
        read_history(&args.history, &valid, app.audit_key().ok(), |_| {}).map_err(|error| match error {
            CliError::Verification(finding) => CliError::Unproven(format!(
                "{finding}\nA backup can also be newer than the export, older than an archiving, or undone by a restore. Check single backups with --backup."
            )),
            error => error,
        })?;
    }
    let backups: Vec<_> =
        valid.iter().map(|it| with_history(to_json(it), catalog.get(&it.id))).collect();
    app.show(
        &json!({
            "verified": true,
            "backups": backups,
            "signed_before_domain_id": earlier,
            "restorable_until": restorable_until,
            "journal": journal.as_ref().map(journal_json),
            "remarks": remarks,
        }),
        |out| {
            for Manifest { id, checkpoint, .. } in &valid {
                writeln!(out, "{id} is valid, with {} audit entries.", checkpoint.size)?;
                if catalog.get(id).is_some_and(|listed| listed.superseded_by.is_some()) {
                    writeln!(out, "  Superseded by a later recovery, restore or promotion.")?;
                }
                if earlier.contains(id) {
                    writeln!(
                        out,
                        "  Older than your domain id: a restore needs earlier operator shares."
                    )?;
                }
            }
            if let Some(last_ms) = journal.as_ref().and_then(last_saved_ms) {
                writeln!(
                    out,
                    "The key journal is valid, and was last written at {}.",
                    utc(last_ms)
                )?;
            }
            restorable.iter().try_for_each(|line| writeln!(out, "{line}"))?;
            remarks.iter().try_for_each(|it| writeln!(out, "WARNING: {}.", printable(it)))?;
            write!(out, "{}", describe_split(&catalog))?;
            match args.history.last() {
                Some(path) => {
                    writeln!(out, "The history in {} extends each backup.", path.display())
                }
                None => Ok(()),
            }
        },
    )
}

/// Reads the objects that a restore of any of the `valid` backups of the latest history would add.
/// `None` without a valid backup, and if the store refuses the listing. Adds the bad objects to
/// `failures`.
async fn verify_journal<'a>(
    app: &App,
    repository: &Repository,
    catalog: &Catalog,
    valid: &'a [Manifest],
    failures: &mut Vec<String>,
) -> Result<Option<Journal>, CliError> {
    let is_superseded = |id: &str| catalog.get(id).is_some_and(|it| it.superseded_by.is_some());
    let oldest = valid.iter().find(|backup| !is_superseded(&backup.id)).or(valid.first());
    let Some(oldest) = oldest else { return Ok(None) };
    match repository.journal_names().await {
        Ok(names) if names.is_empty() => Ok(Some(Journal::default())),
        Ok(_) => {
            let backup = repository.download_snapshot(oldest).await?;
            let mut journal =
                repository.outline_journal(oldest.domain, &backup.journal_coverage()).await?;
            let with_history = |it: &'a Manifest| Some((catalog.get(&it.id)?.recovery_ms?, it));
            let recovery_ms = backup.last_recovery().time_ms;
            let start = JournalStart { recovery_ms, log_index: oldest.log_index };
            journal
                .select_hidden(&Vec::from_iter(valid.iter().filter_map(with_history)), Some(start));
            if let Some(problem) = journal.find_unreachable() {
                let problem = printable(&problem.to_string());
                return Err(CliError::NotDone(format!(
                    "the key journal was not checked: {problem}"
                )));
            }
            failures.extend(describe_problems(&journal.problems, backup.last_recovery()));
            Ok(Some(journal))
        }
        Err(error @ BackupError::Linked { .. }) => Err(error.into()),
        Err(error) => {
            app.print_warning(&format!("warning: the key journal was not checked: {error}"));
            Ok(None)
        }
    }
}

/// Names the files that a restore needs, and that somebody has deleted.
fn describe_hidden(repository: &Repository, journal: Option<&Journal>) -> Vec<String> {
    let hidden = repository.hidden_objects(journal.unwrap_or(&Journal::default()));
    let mut lines =
        Vec::from_iter(hidden.iter().map(|it| format!("{it} is hidden by a delete marker")));
    lines.extend((!hidden.is_empty()).then(|| HIDDEN_ADVICE.to_owned()));
    lines
}

/// What the verification has not seen. A single backup can be verified without a listing.
async fn find_remarks(repository: &Repository, is_whole: bool) -> Vec<String> {
    let mut remarks = repository.describe_unseen();
    if is_whole {
        match repository.list_foreign().await {
            Ok(foreign) => remarks.extend(foreign.first().map(|first| {
                let count = foreign.len();
                format!("{count} files were renamed or compressed, or are not part of any backup, and were not read, first {first}")
            })),
            Err(error) => remarks.push(format!("foreign files were not looked for: {error}")),
        }
    }
    remarks
}

/// Names the bad objects with their remedy. A new backup replaces only objects of its `history`.
fn describe_problems(problems: &[JournalProblem], history: LastRecovery) -> Vec<String> {
    let (own, others): (Vec<_>, Vec<_>) = problems.iter().partition(|problem| {
        !matches!(problem.fault, JournalFault::Foreign { .. })
            && ObjectName::parse(&problem.object).is_some_and(|it| history.precedes(it.log_index))
    });
    let mut lines = Vec::new();
    for (problems, advice) in [(own, OWN_OBJECTS_ADVICE), (others, OTHER_OBJECTS_ADVICE)] {
        lines.extend(problems.iter().map(|problem| printable(&problem.to_string())));
        lines.extend((!problems.is_empty()).then(|| advice.to_owned()));
    }
    lines
}

fn last_saved_ms(journal: &Journal) -> Option<u64> {
    journal.objects.iter().map(|object| object.time_ms).max()
}

fn journal_json(journal: &Journal) -> Value {
    json!({ "objects": journal.objects.len(), "last_saved": last_saved_ms(journal).map(utc) })
}

/// The first id of the domain, according to a backup that `domain` has signed. New operator shares
/// change the domain id, and the first id still authenticates the older backups.
fn find_first_domain_id(catalog: &Catalog, domain: DomainId) -> DomainId {
    for listed in catalog.backups().iter().rev() {
        if let Ok(signed) = &listed.manifest
            && let Ok(manifest) = signed.authenticate(domain)
        {
            return manifest.domain;
        }
    }
    domain
}

/// Also returns whether `domain` has signed the backup, and not only an earlier identity key.
async fn verify(
    repository: &Repository,
    id: &str,
    (domain, first_id): (DomainId, DomainId),
    segments: &mut VerifiedSegments,
) -> Result<(Manifest, bool), BackupError> {
    let signed = repository.manifest(id).await.map_err(|defect| defect.of(id))?;
    let current = signed.authenticate(domain);
    let is_current = current.is_ok();
    let manifest = current.or_else(|defect| signed.authenticate(first_id).map_err(|_| defect));
    let manifest = manifest.map_err(|defect| defect.of(id))?;
    repository.verify(manifest, segments).await?;
    Ok((manifest.clone(), is_current))
}
