//! The leader's loop that adds files to the archive.
//!
//! It writes a file, then its summary, and then moves the cursor. After a crash in between, the next
//! leader cuts the same file, and keeps the stored one.

use std::ops::Range;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, internal, unavailable};
use conclave_audit::ChainFields;
use conclave_audit::archive::{
    ARCHIVE_TARGET, Extractor, FileFacts, FileWriter, HOUR_MS, Summary, append_link,
};
use conclave_audit::export::{DecryptedEntry, Header};
use conclave_audit::repeats::{REQUESTS_MAX, WINDOW_MS};
use conclave_backup::ArchiveStore;
use conclave_proto::Feature;
use conclave_proto::audit::{ArchiveExtract, ChainEntry};
use tracing::{info, warn};

use super::context::{ArchiveCursor, ArchiveError, Archiver, cursor_event};
use crate::audit::read::{decrypt_entry, read_chain_entries};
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

struct BuiltFile {
    facts: FileFacts,
    compressed: Vec<u8>,
    extract: ArchiveExtract,
}

pub(super) async fn keep_writing(archiver: Archiver) {
    // A follower notes the mount too, which may vanish before its first look. That look reports errors.
    let _ = archiver.check_mount().await;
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
                let cause = archiver.note_failure(&error);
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
        cursor: &ArchiveCursor,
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
        let Some(newest) = cursor.links.last() else { return Ok(Some(first + 1)) };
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
        Ok((has_new_key || is_new_history || now_ms / HOUR_MS > first_ms / HOUR_MS).then_some(size))
    }
}

impl ArchiveWriter {
    /// Returns whether a file was complete.
    async fn write_next(&mut self, archiver: &Archiver) -> Result<bool, ArchiveError> {
        let hosted = &archiver.hosted;
        Feature::AuditArchive
            .require(hosted.feature_level())
            .map_err(|error| unavailable(error.to_string()))?;
        let cursor = archiver.read_cursor()?;
        let Some(end) = self.schedule.find_end(archiver, &cursor).await? else { return Ok(false) };
        hosted.require_history_from(cursor.head.size)?;
        let store = archiver.open_at(&cursor).await?;
        let signer = AuditSigner::current(hosted)?;
        let header = Header {
            audit_key: signer.key.clone(),
            domain: hosted.domain_id().0,
            start: cursor.head.clone(),
        };
        let built = match self.unwritten.take().filter(|built| built.facts.header == header) {
            Some(built) => built,
            None => self.build(archiver, header, end, signer.clone()).await?,
        };
        let built = self.unwritten.insert(built);
        let facts = store_file(archiver, &store, built).await?;

        let head = facts.end.clone();
        let audit_key = signer.key.to_string();
        let extract = built.extract.clone();
        let earlier = cursor.links.clone();
        let encode = move |hosted: &HostedDomain| {
            signer.sign(hosted, |key| Summary::encode(&hosted.name, &earlier, &facts, extract, key))
        };
        let (link, summary) = archiver.compute(encode).await??;
        let stored = store.read(&link.path()).await?;
        let wanted = link.clone();
        if !archiver
            .compute(move |_| stored.is_some_and(|it| Summary::open(&it, &wanted).is_ok()))
            .await?
        {
            store.write(&link.path(), &summary).await?;
        }

        let event = cursor_event(vec![
            ("next", head.size.to_string()),
            ("summary", hex::encode(link.sha256)),
        ]);
        let advance = |present: &mut ArchiveCursor| {
            let is_unmoved = present.head == cursor.head && present.links == cursor.links;
            present.head = head.clone();
            append_link(&mut present.links, link.clone());
            present.state.audit_key.clone_from(&audit_key);
            present.state.is_rewound = false;
            is_unmoved
        };
        archiver.update_cursor(&event, advance).await?;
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

/// Writes the file, unless the archive has it. Returns the facts of the stored file, which an
/// earlier audit key may have signed.
async fn store_file(
    archiver: &Archiver,
    store: &ArchiveStore,
    built: &BuiltFile,
) -> Result<FileFacts, ArchiveError> {
    let path = built.facts.path(built.extract.first_ms);
    match store.read(&path).await? {
        Some(stored) if stored == built.compressed => return Ok(built.facts.clone()),
        Some(stored) => match archiver.compute(move |_| FileFacts::verify(&stored)).await? {
            Ok(facts) if facts.has_entries_of(&built.facts) => return Ok(facts),
            _ => warn!(path, "replacing a damaged file of the audit archive; check the storage"),
        },
        None => {}
    }
    store.write(&path, &built.compressed).await?;
    Ok(built.facts.clone())
}

/// Builds the compressed file that a summary describes. Blocks.
pub(super) fn rebuild_file(
    hosted: &HostedDomain,
    facts: &FileFacts,
) -> Result<Vec<u8>, RequestError> {
    let differs = || internal("a summary in the archive does not describe this node's audit log");
    let mut writer = FileWriter::new(facts.header.clone());
    for entry in read_entries(hosted, facts.header.start.size..facts.end.size) {
        writer.push(entry?).map_err(|_| differs())?;
    }
    let (rebuilt, compressed) = writer.finish(facts.checkpoint.clone());
    (rebuilt == *facts).then_some(compressed).ok_or_else(differs)
}

/// An extractor that knows the requests which the entries from `first` on may repeat. Blocks.
fn recall_requests(hosted: &HostedDomain, first: u64) -> Result<Extractor, RequestError> {
    let time_of = |index| {
        Ok::<_, RequestError>(
            read_page(hosted, index..index + 1)?.first().map_or(0, |it| it.time_ms),
        )
    };
    let since_ms = time_of(first)?.saturating_sub(WINDOW_MS);
    let _position = hosted.replica.begin_audit_read(0);
    let fetched = hosted.replica.history().missing.last().map_or(0, |gap| gap.end);
    let mut low =
        first.saturating_sub(REQUESTS_MAX as u64).max(fetched).max(hosted.audit_start()?.head.size);
    let mut high = first;
    while low < high {
        let middle = low.midpoint(high);
        match time_of(middle)? < since_ms {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    let mut extractor = Extractor::default();
    for entry in read_entries(hosted, low..first) {
        extractor.remember(&entry?);
    }
    Ok(extractor)
}

/// The verified and decrypted entries. The caller stops at the first error, and so skips none.
fn read_entries(
    hosted: &HostedDomain,
    entries: Range<u64>,
) -> impl Iterator<Item = Result<DecryptedEntry, RequestError>> {
    let end = entries.end;
    let mut page = Vec::new().into_iter();
    entries.map(move |index| {
        if page.len() == 0 {
            page = read_page(hosted, index..end)?.into_iter();
        }
        let unreadable = || {
            unavailable(format!(
                "entry {index} cannot be decrypted; the log of {} has the reason",
                hosted.name
            ))
        };
        let stored = page.next().ok_or_else(unreadable)?;
        let opened = decrypt_entry(hosted, &stored).map_err(|_| unreadable())?;
        Ok(DecryptedEntry {
            index,
            data: ChainFields::from_proto(&stored).map_err(|_| unreadable())?,
            hash: stored.hash.try_into().map_err(|_| unreadable())?,
            salt: opened.salt,
            entry: opened.entry,
        })
    })
}

fn read_page(hosted: &HostedDomain, entries: Range<u64>) -> Result<Vec<ChainEntry>, RequestError> {
    hosted
        .replica
        .chain_entries(entries.start, entries.end)
        .map_err(|error| unavailable(error.to_string()))
}
