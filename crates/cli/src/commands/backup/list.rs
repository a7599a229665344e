//! `conclave backup list`: shows the manifests in a repository.

use clap::Args;
use conclave_backup::{BackupError, Defect, Location, Repository};
use serde_json::json;

use super::histories::{describe_split, label, with_history};
use super::summary::to_json;
use crate::{
    app::App,
    error::CliError,
    output::{printable, table},
    time::utc,
};

const FOREIGN: &str = "other domain id";

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// A directory, or s3://BUCKET/PREFIX.
    location: Location,
}

pub(super) async fn run(app: &App, args: &ListArgs) -> Result<(), CliError> {
    let repository = Repository::open_to_read(&args.location).await?;
    let (mut backups, mut rows) = (Vec::new(), Vec::new());
    let catalog = repository.catalog().await?;
    if catalog.backups().is_empty() {
        return Err(BackupError::NoBackup(args.location.to_string()).into());
    }
    for listed in catalog.backups() {
        let id = listed.id.as_str();
        let signed = match &listed.manifest {
            Ok(signed) => signed,
            Err(defect) => {
                let cause = defect.to_string();
                app.print_warning(&format!("warning: backup {id}: {}", printable(&cause)));
                backups.push(json!({ "id": id, "signature": "unreadable", "cause": cause }));
                rows.push([id, "-", "-", "-", "-", "unreadable", "-"].map(str::to_owned));
                continue;
            }
        };
        let signature = match app.domain().map(|domain| signed.authenticate(domain)) {
            None => "not checked",
            Some(Ok(_)) => "valid",
            Some(Err(Defect::Foreign { .. })) => FOREIGN,
            Some(Err(_)) => "invalid",
        };
        let manifest = signed.unauthenticated();
        let mut backup = with_history(to_json(manifest), Some(listed));
        backup["signature"] = json!(signature);
        if repository.is_hidden(id) {
            backup["hidden"] = json!(true);
            app.print_warning(&format!(
                "warning: a delete marker hides backup {id}; see `conclave backup verify`"
            ));
        }
        backups.push(backup);
        rows.push([
            id.to_owned(),
            utc(manifest.checkpoint.time_ms),
            manifest.checkpoint.size.to_string(),
            manifest.operator_generation.to_string(),
            manifest.version.clone(),
            signature.to_owned(),
            label(listed),
        ]);
    }
    if backups.iter().any(|backup| backup["signature"] == FOREIGN) {
        app.print_warning(
            "A backup with another domain id is from another domain, or older than your operator \
             shares. `conclave backup verify` says more.",
        );
    }
    for unseen in repository.describe_unseen() {
        app.print_warning(&format!("warning: {}", printable(&unseen)));
    }
    let header =
        ["BACKUP", "TIME", "AUDIT ENTRIES", "SHARE GENERATION", "VERSION", "SIGNATURE", "HISTORY"];
    app.show(&json!({ "backups": backups }), |out| {
        write!(out, "{}\n{}", table(header, rows), describe_split(&catalog))
    })
}
