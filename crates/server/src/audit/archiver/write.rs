//! The leader's loop that adds files to the archive.

use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, internal};
use conclave_archive::keep::{BuiltFile, Cursor, Host, KeepError};
use conclave_audit::archive::{ARCHIVE_TARGET, Extractor, FileWriter, HOUR_MS};
use conclave_audit::export::Header;
use conclave_proto::Feature;
use tracing::{info, warn};

use super::context::{Archiver, failed};
use super::files::{read_entries, recall_requests};
use crate::audit::read::read_chain_entries;
use crate::audit::signer::AuditSigner;
use crate::hosted::HostedDomain;
use crate::links::leader::is_open_leader;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL_MIN: Duration = Duration::from_secs(1);
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Tells when the next file is complete.
#[derive(Default)]
pub(super) struct FileSchedule {
    /// The index and the time of the first entry of the next file.
    first: Option<(u64, u64)>,
}

#[derive(Default)]
struct ArchiveWriter {
    schedule: FileSchedule,
    extractor: Extractor,
    /// Saves the work of building a file again for each attempt during an outage.
    unwritten: Option<BuiltFile>,
}

pub(super) async fn keep_writing(archiver: Archiver) {
    // A follower notes the mount too, which may vanish before its first look. That look reports errors.
    let _ = archiver.location.check_mount().await;
    let failures = &archiver.hosted.shipping_failures;
    let mut writer = ArchiveWriter::default();
    loop {
        let is_leader = is_open_leader(&archiver.hosted);
        if !is_leader {
            writer = ArchiveWriter::default();
        }
        let pause = match if is_leader { writer.write_next(&archiver).await } else { Ok(false) } {
            Ok(has_written) => {
                if failures.lock().remove(ARCHIVE_TARGET).is_some() && has_written {
                    info!("archiving of the audit log continues");
                }
                archiver.write_failure.lock().clear();
                if has_written { Duration::ZERO } else { POLL_INTERVAL }
            }
            Err(error) => {
                let cause = archiver.describe(&error);
                if std::mem::replace(&mut *archiver.write_failure.lock(), cause.clone()) != cause {
                    warn!(%error, "cannot archive the audit log, trying again; no entry is lost");
                }
                let since =
                    *failures.lock().entry(ARCHIVE_TARGET.to_owned()).or_insert_with(Instant::now);
                (since.elapsed() / 8).clamp(RETRY_INTERVAL_MIN, RETRY_INTERVAL_MAX)
            }
        };
        tokio::time::sleep(pause).await;
    }
}

impl FileSchedule {
    /// If the next file is complete, an index at or before which it ends.
    pub(super) async fn find_end(
        &mut self,
        archiver: &Archiver,
        cursor: &Cursor,
    ) -> Result<Option<u64>, RequestError> {
        let hosted = &archiver.hosted;
        let first = cursor.head.size;
        let has_new_key = AuditSigner::current(hosted)?.key.to_string() != cursor.state.audit_key;
        // No entry after `size` is older than `now_ms`, which advances even in an idle domain.
        let now_ms = hosted.replica.view().state().time().0;
        let size = hosted.replica.view().state().head().size;
        if first >= size {
            return Ok(None);
        }
        // The first file has a single entry, so that a wrong location shows at once.
        let Some(newest) = cursor.links.last().filter(|_| !cursor.state.is_forgotten) else {
            return Ok(Some(first + 1));
        };
        let mut starts = hosted.replica.audit_segment_sizes().into_iter().map(|(start, _)| start);
        if let Some(next_segment) = starts.find(|start| *start > first) {
            return Ok(Some(next_segment));
        }
        let first_ms = match self.first {
            Some((index, time_ms)) if index == first => time_ms,
            _ => read_chain_entries(hosted, first, first + 1)
                .await?
                .first()
                .map_or(now_ms, |it| it.time_ms),
        };
        self.first = Some((first, first_ms));
        // Until a recovered domain has written a file, offline readers follow the lost history.
        let recovery_ms = hosted.recovery_ms()?;
        let is_new_history = newest.last_ms < recovery_ms && recovery_ms <= now_ms;
        // After a rewind, readers have no newest summary to begin with.
        let is_urgent = has_new_key || is_new_history || cursor.state.is_rewound;
        Ok((is_urgent || now_ms / HOUR_MS > first_ms / HOUR_MS).then_some(size))
    }
}

impl ArchiveWriter {
    /// Returns whether a file was complete.
    async fn write_next(&mut self, archiver: &Archiver) -> Result<bool, KeepError> {
        let hosted = &archiver.hosted;
        Feature::AuditArchive.require(hosted.feature_level()).map_err(failed)?;
        let cursor = archiver.read_cursor()?;
        let end = self.schedule.find_end(archiver, &cursor).await.map_err(failed)?;
        let Some(end) = end else { return Ok(false) };
        hosted.require_history_from(cursor.head.size).map_err(failed)?;
        let files = archiver.open(cursor.takes_any_location()).await?;
        let signer = AuditSigner::current(hosted).map_err(failed)?;
        let header = Header {
            audit_key: signer.key.clone(),
            domain: hosted.domain_id().0,
            start: cursor.head.clone(),
        };
        let built = match self.unwritten.take().filter(|built| built.facts.header == header) {
            Some(built) => built,
            None => self.build(archiver, header, end, signer).await.map_err(failed)?,
        };
        archiver.archivist(&files).add_file(&cursor, self.unwritten.insert(built)).await?;
        self.unwritten = None;
        Ok(true)
    }

    async fn build(
        &mut self,
        archiver: &Archiver,
        header: Header,
        end: u64,
        signer: AuditSigner,
    ) -> Result<BuiltFile, RequestError> {
        let mut extractor = std::mem::take(&mut self.extractor);
        let build = move |hosted: &HostedDomain| {
            let first = header.start.size;
            if !extractor.is_at(first) {
                extractor = recall_requests(hosted, first)?;
            }
            let mut writer = FileWriter::new(header);
            for entry in read_entries(hosted, first..end) {
                let entry = entry?;
                if !writer.takes(entry.data.time_ms) {
                    break;
                }
                extractor.push(&entry, None);
                writer.push(entry).map_err(|defect| internal(format!("the audit log {defect}")))?;
            }
            let extract = extractor.finish();
            let checkpoint = signer.sign_checkpoint(hosted, writer.head(), extract.last_ms)?;
            let (facts, compressed) = writer.finish(checkpoint);
            Ok::<_, RequestError>((BuiltFile { facts, compressed, extract }, extractor))
        };
        let (built, extractor) = archiver.compute(build).await??;
        self.extractor = extractor;
        Ok(built)
    }
}
