//! `conclave backup create`: streams a backup from any open node into a repository.

use std::num::NonZero;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use conclave_analysis::health::find_standstill;
use conclave_backup::SharedSegments;
use conclave_backup::{BackupSource, CreatedBackup, Location, Pruned, Repository, Segment};
use conclave_client::Client;
use conclave_proto::v1::{
    CreateBackupRequest, ReadSegmentRequest, RecordBackupRequest, StatusRequest,
    create_backup_response::Chunk,
};
use futures::{StreamExt, stream::BoxStream};
use serde_json::json;

use super::histories::{describe_superseded, with_history};
use super::summary::{require_domain, to_json, to_text};
use crate::{app::App, error::CliError, output::printable};

/// How long a failed backup waits for its audit entry. The cluster may be the cause of the failure.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

const VERSIONS_NOTE: &str = "The bucket keeps versions: the data stays until its lock, if any, has \
ended and a lifecycle rule expires old versions.";

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// A directory on this machine, or s3://BUCKET/PREFIX with the usual AWS_* variables.
    #[arg(long, value_name = "LOCATION")]
    to: Location,
    /// After the verification, delete all but this many backups. By default, nothing is deleted.
    #[arg(long, value_name = "COUNT")]
    keep: Option<NonZero<usize>>,
    /// Verify and repair all audit files of earlier backups now. By default, each is reread once in 30 days.
    #[arg(long)]
    reread: bool,
}

pub(super) async fn run(app: &App, args: &CreateArgs) -> Result<(), CliError> {
    let source = RemoteSource::new(app.client_without_request_id()?);
    let domain = require_domain(app)?;
    let repository = Repository::open_or_create(&args.to)?;
    let shared = if args.reread { SharedSegments::Reread } else { SharedSegments::Scrub };
    let created = app.wait("writing the backup", repository.create(&source, domain, shared)).await;
    if created.is_err() && source.has_begun.load(Ordering::Relaxed) {
        // A store may quote the signed request in its error, so the audit log gets no reason.
        let failure = format!("no verified backup has reached {}", args.to);
        let request = RecordBackupRequest { backup: None, failure };
        let reported = tokio::time::timeout(REPORT_TIMEOUT, source.client.record_backup(request));
        if !matches!(reported.await, Ok(Ok(_))) {
            app.print_warning("The audit log may lack the failure of this backup.");
        }
    }
    let created = created?;
    for defect in &created.repaired {
        app.print_warning(&format!("warning: {defect}. The file is repaired; check the storage."));
    }
    let location = match &args.to {
        Location::Folder(path) => std::path::absolute(path).map(Location::Folder).ok(),
        Location::S3 { .. } => None,
    };
    let location = location.as_ref().unwrap_or(&args.to).to_string();
    let backup = Some(created.manifest.to_record(location));
    source.client.record_backup(RecordBackupRequest { backup, failure: String::new() }).await?;
    let Pruned { deleted, kept, keeps_versions } = match args.keep {
        Some(keep) => app
            .wait("deleting old backups", prune(&source.client, &repository, &created, keep))
            .await
            .map_err(|error| {
                let (id, error) = (&created.manifest.id, printable(&error.to_string()));
                CliError::NotDone(format!("backup {id} was written and verified, but: {error}"))
            })?,
        None => Pruned::default(),
    };

    // Credentials that may only write are enough for a backup.
    let catalog = repository.catalog().await.unwrap_or_default();
    if let Some(superseded) = describe_superseded(&catalog, &created.manifest.id) {
        app.print_warning(&format!(
            "warning: {superseded} The called nodes are an old group; stop them, and back up the recovered domain."
        ));
    }
    let mut json = with_history(to_json(&created.manifest), catalog.get(&created.manifest.id));
    json["written_bytes"] = json!(created.written_bytes);
    json["repaired"] = created.repaired.iter().map(ToString::to_string).collect();
    json["deleted"] = json!(deleted);
    if args.keep.is_some() {
        json["kept"] =
            kept.iter().map(|(id, reason)| json!({ "id": id, "reason": reason })).collect();
        json["bucket_keeps_versions"] = json!(keeps_versions);
    }
    app.show(&json, |out| {
        write!(out, "{}", to_text(&created.manifest))?;
        writeln!(
            out,
            "Wrote {} bytes to {}, and verified the backup.",
            created.written_bytes, args.to
        )?;
        for (id, reason) in &kept {
            writeln!(out, "Kept the backup {id} beyond --keep, because {reason}.")?;
        }
        if !keeps_versions || deleted.is_empty() {
            return deleted.iter().try_for_each(|id| writeln!(out, "Deleted the old backup {id}."));
        }
        for id in &deleted {
            writeln!(out, "Marked the old backup {id} as deleted.")?;
        }
        writeln!(out, "{VERSIONS_NOTE}")
    })
}

/// Deletes nothing while the cluster time stands still, because only the older backups have the keys
/// that a wrong time has destroyed.
async fn prune(
    client: &Client,
    repository: &Repository,
    created: &CreatedBackup,
    keep: NonZero<usize>,
) -> Result<Pruned, CliError> {
    let status = client.only_open().status(StatusRequest { local_only: false }).await?.value;
    if let Some(problem) = find_standstill(&status) {
        let reason = problem.message;
        return Err(CliError::NotDone(format!("no old backup was deleted, because {reason}")));
    }
    Ok(repository.prune(created, keep).await?)
}

/// The nodes of the cluster, through the gRPC API.
pub(super) struct RemoteSource {
    client: Client,
    /// Whether the audit log has the beginning of the backup.
    has_begun: AtomicBool,
}

impl RemoteSource {
    pub(super) fn new(client: Client) -> Self {
        Self { client, has_begun: false.into() }
    }
}

impl BackupSource for RemoteSource {
    type Error = CliError;

    async fn create(&self) -> Result<BoxStream<'_, Result<Chunk, CliError>>, CliError> {
        let responses = self.client.create_backup(CreateBackupRequest {}).await?.value;
        self.has_begun.store(true, Ordering::Relaxed);
        let chunks = futures::stream::try_unfold(responses, |mut responses| async {
            let Some(response) = responses.next().await? else { return Ok(None) };
            let chunk = response.chunk.ok_or(CliError::Protocol("an unknown part of a backup"))?;
            Ok(Some((chunk, responses)))
        });
        Ok(chunks.boxed())
    }

    async fn segment(&self, segment: &Segment) -> Result<Vec<u8>, CliError> {
        let request = ReadSegmentRequest { number: segment.number, end: segment.entries.end };
        let mut responses = self.client.read_backup_segment(request).await?.value;
        let mut file = Vec::new();
        while let Some(response) = responses.next().await? {
            file.extend(response.chunk);
        }
        Ok(file)
    }
}
