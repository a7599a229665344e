//! Material that still waits for the key journal in the source of a recovery.
//!
//! A state between the writing of an object and its confirmation has the object's material as
//! unusable. Clients may have used it since, so it must work after the recovery, even without the
//! repository. Material that nothing has saved waits for the first backup of the new history.

use std::collections::BTreeSet;

use conclave_backup::{JournalCoverage, JournalObject, ObjectName};
use conclave_kms::journal::read_confirmed_object;
use conclave_proto::record::{JournalEntry, LogRange, Unsaved};
use conclave_store::{BlobDigest, Kind, MemoryStore, ReadError, RecordId, View, public};

use crate::restore::source::Source;

/// The log indexes that the source covers but has not confirmed. `None` unless material waits.
pub(super) fn find_unconfirmed_range(source: Source<'_>) -> Result<Option<LogRange>, ReadError> {
    if read_blocking_markers(source.records)?.is_empty() {
        return Ok(None);
    }
    let confirmed = read_confirmed_object(source.records)?;
    let first = confirmed.and_then(|it| ObjectName::parse(&it.name)).map_or(1, |it| it.log_index);
    Ok(Some(LogRange { first, last: source.committed_index }))
}

/// Those of the `objects` in that range that matter. Of saved keys, only the waiting ones stay.
pub(super) fn select_unconfirmed(
    source: Source<'_>,
    objects: &[JournalObject],
) -> Result<Vec<JournalObject>, ReadError> {
    let blocked = read_blocking_markers(source.records)?;
    let is_blocked = |entry: &JournalEntry| {
        let key = entry.records.first().and_then(|record| RecordId::parse(&record.id).ok());
        key.is_some_and(|key| blocked.contains(&RecordId::new(Kind::Unsaved, *key.id())))
    };
    let coverage = JournalCoverage::read(source.records, source.committed_index)?;
    let mut objects = objects.to_vec();
    objects.retain_mut(|object| {
        object.keys.retain(is_blocked);
        coverage.covers(object.name.log_index) && (object.span.is_some() || !object.keys.is_empty())
    });
    Ok(objects)
}

/// The markers whose material is saved: by the source itself if that is a backup, or by `objects`.
pub(super) fn find_saved_markers(
    source: Source<'_>,
    objects: &[&JournalObject],
) -> Result<BTreeSet<RecordId>, ReadError> {
    let records = source.records;
    let mut markers = read_blocking_markers(records)?;
    let last_change = records.state().last_change().0;
    if source.is_disk && objects.iter().all(|object| object.name.log_index < last_change) {
        let changes = objects.iter().flat_map(|it| &it.span).flat_map(|span| &span.changes);
        let writes = changes.flat_map(|it| &it.writes).filter(|it| markers.contains(&it.record));
        let current =
            writes.filter(|it| it.blob().map(BlobDigest::of) == records.digest(&it.record));
        markers = current.map(|write| write.record).collect();
    }
    Ok(markers)
}

fn read_blocking_markers(records: &MemoryStore) -> Result<BTreeSet<RecordId>, ReadError> {
    let mut blocking = BTreeSet::new();
    for marker in records.list(Kind::Unsaved, None, usize::MAX) {
        if public::read_message::<Unsaved>(records, marker)?.is_some_and(|it| it.blocks_use) {
            blocking.insert(marker);
        }
    }
    Ok(blocking)
}
