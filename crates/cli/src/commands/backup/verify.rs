//! `conclave backup verify`: checks backups offline, without any secret.

use std::path::PathBuf;

use clap::Args;
use conclave_backup::{BackupError, Location, Manifest, Repository, VerifiedSegments};
use conclave_pki::domain::DomainId;
use serde_json::json;

use super::{
    lost_changes::read_history,
    summary::{require_domain, to_json},
};
use crate::{app::App, error::CliError, output::printable};

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// A folder, or s3://BUCKET/PREFIX.
    location: Location,
    /// The id of one backup. By default, all backups are verified.
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// A later file from `conclave audit export`. Each backup must be a prefix of this history.
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
}

pub(super) async fn run(app: &App, args: &VerifyArgs) -> Result<(), CliError> {
    let (domain, repository) = (require_domain(app)?, Repository::open(&args.location)?);
    let (mut valid, mut failures) = (Vec::new(), Vec::new());
    let mut segments = VerifiedSegments::new();
    for id in repository.select(args.backup.as_deref()).await? {
        match app.wait("verifying", verify(&repository, &id, domain, &mut segments)).await {
            Ok(manifest) => valid.push(manifest),
            Err(failure @ BackupError::Invalid { .. }) => {
                failures.push(printable(&failure.to_string()));
            }
            Err(error) => return Err(error.into()),
        }
    }
    if !failures.is_empty() {
        failures.push(match valid.last() {
            Some(newest) => format!("The newest valid backup is {}. Make a new backup.", newest.id),
            None => "No valid backup was found. Make a new backup.".to_owned(),
        });
        return Err(CliError::InvalidBackup(failures.join("\n")));
    }
    if let Some(path) = &args.history {
        read_history(path, &valid, |_, _| {})?;
    }
    let backups: Vec<_> = valid.iter().map(to_json).collect();
    app.show(&json!({ "verified": true, "backups": backups }), |out| {
        for Manifest { id, checkpoint, .. } in &valid {
            writeln!(out, "{id} is valid, with {} audit entries.", checkpoint.size)?;
        }
        match &args.history {
            Some(path) => writeln!(out, "The history in {} extends each backup.", path.display()),
            None => Ok(()),
        }
    })
}

async fn verify(
    repository: &Repository,
    id: &str,
    domain: DomainId,
    segments: &mut VerifiedSegments,
) -> Result<Manifest, BackupError> {
    let signed = repository.manifest(id).await.map_err(|defect| defect.of(id))?;
    let manifest = signed.authenticate(domain).map_err(|defect| defect.of(id))?;
    repository.verify(manifest, segments).await?;
    Ok(manifest.clone())
}
