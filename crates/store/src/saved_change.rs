//! A *change*: a committed txn that has written records. Continuous backup saves the changes, and a
//! restore replays them on a snapshot, without guards or decryption.
//!
//! Each change carries the *checksum* of the records before and after it, so a replay can be checked
//! at any index. The checksum reveals mistakes; a signature protects against attackers.

use std::sync::Arc;

use conclave_audit::check_encrypted;
use conclave_proto::audit::{ChainEntry, EncryptedEntry};
use conclave_proto::store as proto;

use crate::command::parse_saved_writes;
use crate::limits::MAX_RESPONSE_BYTES;
use crate::{Kind, LogIndex, RecordId, Revision, TimeMs, TxnId, Write, public};

/// A change whose parts are within the limits of a txn.
#[derive(Clone, Debug, PartialEq)]
pub struct SavedChange {
    /// The place of the txn in the Raft log.
    pub revision: Revision,
    /// Cluster time of the commit.
    pub time: TimeMs,
    /// Each put names the record's parent, if it has one.
    pub writes: Vec<Write>,
    /// The encrypted audit entry.
    pub audit: EncryptedEntry,
    /// See [`State::checksum`](crate::State::checksum).
    pub checksum_before: u64,
    /// The checksum after the writes.
    pub checksum: u64,
    pub(crate) txn: TxnId,
    /// The idempotency key and the encrypted response, so that a retry after a replay has no effect.
    pub(crate) retry: Option<([u8; 32], Arc<[u8]>)>,
}

/// How continuous backup treats the writes of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Saving {
    /// Each write is saved at once, and the checksum covers the record.
    Always,
    /// Advice that even an idle domain renews. A write travels with the next other change.
    Along,
    /// A position in the old audit log or journal, or a report on the old members' files. It would be
    /// wrong after a replay.
    Never,
}

/// A change does not continue the records. The state is unusable afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the saved change of log entry {log_index} does not fit the records")]
pub struct ReplayError {
    /// The index of the change.
    pub log_index: LogIndex,
}

impl Saving {
    /// The rule for `record`.
    pub fn of(record: &RecordId) -> Self {
        match record.kind() {
            Kind::AuditCursors | Kind::Erasure => Self::Never,
            Kind::Backups if *record == public::JOURNAL_OBJECT.id => Self::Never,
            Kind::Backups if *record == public::VERIFIED_BACKUPS.id => Self::Along,
            Kind::ShareProofs => Self::Along,
            _ => Self::Always,
        }
    }
}

impl SavedChange {
    /// `None` for a change that no node of this version can have saved.
    pub fn parse(change: proto::SavedChange) -> Option<Self> {
        let ChainEntry { time_ms, session, sequence, log_index, position, entry, .. } =
            change.entry?;
        let audit = entry.filter(|entry| check_encrypted(entry).is_ok())?;
        let writes = parse_saved_writes(change.writes)?;
        if writes.iter().any(|write| Saving::of(&write.record) == Saving::Never) {
            return None;
        }
        let retry = match change.response.len() {
            0 => None,
            1..=MAX_RESPONSE_BYTES => {
                Some((change.idempotency_key.try_into().ok()?, change.response.into()))
            }
            _ => return None,
        };
        Some(Self {
            revision: Revision { log_index: LogIndex(log_index), position },
            time: TimeMs(time_ms),
            writes,
            audit,
            checksum_before: change.checksum_before,
            checksum: change.checksum,
            txn: TxnId { session, sequence },
            retry,
        })
    }

    /// The inverse of [`Self::parse`].
    pub fn to_proto(&self) -> proto::SavedChange {
        let entry = ChainEntry {
            time_ms: self.time.0,
            session: self.txn.session,
            sequence: self.txn.sequence,
            log_index: self.log_index(),
            position: self.revision.position,
            entry: Some(self.audit.clone()),
            ..ChainEntry::default()
        };
        proto::SavedChange {
            entry: Some(entry),
            writes: self.writes.iter().map(Write::to_proto).collect(),
            checksum_before: self.checksum_before,
            checksum: self.checksum,
            idempotency_key: self.retry.as_ref().map(|(key, _)| key.to_vec()).unwrap_or_default(),
            response: self
                .retry
                .as_ref()
                .map(|(_, response)| response.to_vec())
                .unwrap_or_default(),
        }
    }

    /// Whether `other` is the same txn. A leader of version 0.5 saves it without the response.
    pub fn agrees_with(&self, other: &Self) -> bool {
        let Self { revision, time, writes, audit, checksum_before, checksum, txn, retry } = self;
        (revision, time, txn) == (&other.revision, &other.time, &other.txn)
            && (checksum_before, checksum) == (&other.checksum_before, &other.checksum)
            && (writes, audit) == (&other.writes, &other.audit)
            && (retry.is_none() || other.retry.is_none() || *retry == other.retry)
    }

    /// The index of the Raft log entry.
    pub fn log_index(&self) -> u64 {
        self.revision.log_index.0
    }

    /// Whether the change must be saved at once. The others write only [advice](Saving::Along).
    pub fn is_essential(&self) -> bool {
        self.writes.iter().any(|write| Saving::of(&write.record) == Saving::Always)
    }

    /// The keys and stored keys that the change gives new material.
    pub fn new_material(&self) -> impl Iterator<Item = RecordId> {
        let has_material = self.written_blob(public::NEWEST_KEY_VERSION.id).is_some();
        let records = self.writes.iter().map(|write| write.record);
        records.filter(move |it| has_material && matches!(it.kind(), Kind::Key | Kind::StoredKey))
    }

    /// Whether the change has the content of a record of this kind.
    pub fn puts(&self, kind: Kind) -> bool {
        self.writes.iter().any(|write| write.record.kind() == kind && write.blob().is_some())
    }

    /// The blob that the change puts into `record`.
    pub fn written_blob(&self, record: RecordId) -> Option<&[u8]> {
        self.writes.iter().find(|write| write.record == record)?.blob()
    }

    /// The size in memory, which is more than that of the encoding.
    pub fn bytes(&self) -> usize {
        let blobs: usize = self.writes.iter().filter_map(Write::blob).map(<[u8]>::len).sum();
        let response = self.retry.as_ref().map_or(0, |(_, response)| response.len());
        size_of::<Self>()
            + size_of_val(&*self.writes)
            + blobs
            + response
            + self.audit.ciphertext.len()
    }
}
