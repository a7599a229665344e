//! The records that have markers, and the end of their wait for the journal.

use conclave_audit::parameters::STORED_KEY_IDS;
use conclave_proto::record;
use conclave_store::{Kind, RecordId};

use crate::model::stored_key::StoredKeyId;
use crate::operations::prelude::*;
use crate::operations::replication::save_key;
use crate::operations::stored_keys::join_ids;

/// The guards, and likewise the writes, that the keys of one txn may take. The ids of that many
/// keys also fit into one audit parameter.
pub(super) const COST_PER_TXN_MAX: usize = 48;
/// The marker, the key, and its old and new scheduled action.
pub(super) const RELEASE_COST: usize = 4;

/// The record that a marker stands for.
#[derive(Debug, Clone, Copy)]
pub(super) enum MarkedRecord {
    Key(KeyId),
    StoredKey(StoredKeyId),
}

impl MarkedRecord {
    /// `None` for a kind that only a newer version marks, and then saves itself.
    pub(super) fn of(record: RecordId, marker: &record::Unsaved) -> Option<Self> {
        match Kind::from_byte(marker.kind.try_into().ok()?)? {
            Kind::Key => Some(Self::Key(KeyId::new(*record.id()))),
            Kind::StoredKey => Some(Self::StoredKey(StoredKeyId::new(*record.id()))),
            _ => None,
        }
    }

    /// A key with copies may also read a link and write a task for each copy.
    pub(super) fn release_cost(self) -> usize {
        match self {
            Self::Key(key) if key.is_multi_region() => COST_PER_TXN_MAX,
            Self::Key(_) | Self::StoredKey(_) => RELEASE_COST,
        }
    }

    /// Makes the unsaved material usable, unless the record is gone.
    pub(super) fn release(self, txn: &mut TxnBuilder<'_>) -> Result<(), DecideError> {
        match self {
            Self::Key(id) => {
                if let Some(key) = txn.reads.key(id)?.filter(|key| key.awaits_journal()) {
                    let mut stored = key.to_stored();
                    stored.release(txn.now_ms);
                    save_key(txn, &key, &mut stored)?;
                }
            }
            Self::StoredKey(id) => {
                if let Some(stored) = txn.reads.stored_key(id)?.filter(|it| it.is_unsaved) {
                    txn.release_stored_key(stored);
                }
            }
        }
        Ok(())
    }
}

/// The keys are no resources of the entry, which would then show them to the auditors of each one.
pub(super) fn describe_marked(txn: &mut TxnBuilder<'_>, records: &[MarkedRecord]) {
    let mut keys = Vec::new();
    let mut stored_keys = Vec::new();
    for record in records {
        match record {
            MarkedRecord::Key(id) => keys.push(id.to_string()),
            MarkedRecord::StoredKey(id) => stored_keys.push(*id),
        }
    }
    txn.add_parameter("KeyIds", keys.join(","));
    if !stored_keys.is_empty() {
        txn.add_parameter(STORED_KEY_IDS, join_ids(&stored_keys));
    }
}
