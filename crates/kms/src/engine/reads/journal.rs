//! Reads of the key journal's records. All are public, so a sealed node has the answers too.

use conclave_crypto::Entropy;
use conclave_proto::Feature;
use conclave_proto::record::{self, ConfirmedObject};
use conclave_store::{ChildSet, Kind, ReadError, RecordId, View, Write, public};
use prost::Message;

use super::{DOMAIN, Reads};
use crate::engine::plan::DecideError;
use crate::model::journal::{JournalMode, JournalSettings};

/// The markers that [`read_backlog`] reads. Their order is random, so they are a fair sample.
const BACKLOG_SAMPLE_MAX: usize = 2_000;

/// The keys with unsaved material, and the stored keys with unsaved changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The number of marked keys.
    pub keys: u32,
    /// The marked keys that are unusable, or whose rotation is pending, until they are saved.
    pub blocked_keys: u32,
    /// The cluster time of the oldest marker. In a long backlog, of the oldest in a sample.
    pub oldest_ms: Option<u64>,
}

/// The mode of the journal.
///
/// # Errors
/// [`ReadError`] if the record cannot be read.
pub fn read_settings(view: &dyn View) -> Result<JournalSettings, ReadError> {
    let record = public::JOURNAL_SETTINGS.id;
    let stored = public::JOURNAL_SETTINGS.read(view)?.unwrap_or_default();
    JournalSettings::parse(stored).ok_or(ReadError::Malformed { record })
}

/// The newest object that a leader has read back.
///
/// # Errors
/// [`ReadError`] if the record cannot be read.
pub fn read_confirmed_object(view: &dyn View) -> Result<Option<ConfirmedObject>, ReadError> {
    public::JOURNAL_OBJECT.read(view)
}

/// The keys that wait to be saved. Their markers stay while the journal is off.
///
/// # Errors
/// [`ReadError`] if a marker cannot be read.
pub fn read_backlog(view: &dyn View) -> Result<Backlog, ReadError> {
    let mut times_ms = Vec::new();
    for record in view.list(Kind::Unsaved, None, BACKLOG_SAMPLE_MAX) {
        times_ms.extend(read_marker(view, record)?.map(|marker| marker.since_ms));
    }
    let blocked_keys = view.count(&marker_set(true));
    let keys = blocked_keys + view.count(&marker_set(false));
    Ok(Backlog { keys, blocked_keys, oldest_ms: times_ms.into_iter().min() })
}

pub(crate) fn read_marker(
    view: &dyn View,
    record: RecordId,
) -> Result<Option<record::Unsaved>, ReadError> {
    public::read_message(view, record)
}

impl Reads<'_> {
    /// Needs no feature level: every release knows the kind of the guarded record.
    pub(crate) fn journal_settings(&mut self) -> Result<JournalSettings, DecideError> {
        self.guard(public::JOURNAL_SETTINGS.id);
        Ok(read_settings(self.view)?)
    }

    pub(crate) fn journal_repository(&mut self) -> Result<record::JournalRepository, DecideError> {
        self.guard(public::JOURNAL_REPOSITORY.id);
        Ok(public::JOURNAL_REPOSITORY.read(self.view)?.unwrap_or_default())
    }

    pub(crate) fn journal_mode(&mut self) -> Result<JournalMode, DecideError> {
        Ok(self.journal_settings()?.mode)
    }

    /// Needs no guard, because the feature level never falls.
    pub(crate) fn has_continuous_backup(&self) -> bool {
        Feature::ContinuousBackup.is_in(self.view.feature_level())
    }

    /// Until this time, a key from `created_ms` may have had uses that a recovery has lost.
    pub(crate) fn uses_unknown_until_ms(
        &mut self,
        created_ms: u64,
    ) -> Result<Option<u64>, DecideError> {
        if !self.has_continuous_backup() {
            return Ok(None);
        }
        self.guard(public::JOURNAL_RESTORES.id);
        let restores = public::JOURNAL_RESTORES.read(self.view)?.unwrap_or_default();
        Ok(Some(restores.uses_unknown_until_ms).filter(|until_ms| created_ms < *until_ms))
    }

    pub(crate) fn confirmed_object(&mut self) -> Result<ConfirmedObject, DecideError> {
        self.guard(public::JOURNAL_OBJECT.id);
        Ok(read_confirmed_object(self.view)?.unwrap_or_default())
    }

    pub(crate) fn marker(
        &mut self,
        record: RecordId,
    ) -> Result<Option<record::Unsaved>, DecideError> {
        self.guard(record);
        Ok(read_marker(self.view, record)?)
    }

    /// A new marker for the record `marked`, as old as its present marker. Needs no guard, because
    /// the new nonce makes every earlier save of the record conflict.
    pub(crate) fn unguarded_next_marker(
        &self,
        marked: RecordId,
        now_ms: u64,
        entropy: &mut dyn Entropy,
    ) -> Result<record::Unsaved, DecideError> {
        let mut nonce = [0; 8];
        entropy.fill(&mut nonce);
        let present = read_marker(self.view, marker_record_id(marked))?;
        Ok(record::Unsaved {
            nonce: u64::from_be_bytes(nonce),
            since_ms: present.map_or(now_ms, |marker| marker.since_ms),
            kind: marked.kind().byte().into(),
            blocks_use: false,
        })
    }

    pub(crate) fn unguarded_has_blocked_keys(&self) -> bool {
        self.view.count(&marker_set(true)) > 0
    }
}

pub(crate) fn marker_record_id(marked: RecordId) -> RecordId {
    RecordId::new(Kind::Unsaved, *marked.id())
}

pub(crate) fn marker_write(record: RecordId, marker: &record::Unsaved) -> Write {
    Write::put(record, marker.encode_to_vec()).under(marker_set(marker.blocks_use).parent)
}

/// Markers have one of two parents, so that the store counts both sets, and finds the blocked keys
/// without a scan.
pub(crate) fn marker_set(blocks_use: bool) -> ChildSet {
    ChildSet::new(if blocks_use { public::JOURNAL_SETTINGS.id } else { DOMAIN }, Kind::Unsaved)
}
