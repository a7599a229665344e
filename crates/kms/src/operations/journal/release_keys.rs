//! ReleaseKeys: ends the wait of unsaved keys, after the operators have lowered the mode. The keys
//! stay marked, and the repository is not needed.

use conclave_proto::record;
use conclave_store::{RecordId, View};

use crate::engine::reads::journal::{marker_set, marker_write, read_settings};
use crate::engine::request::{Request, RequestKind};
use crate::model::journal::JournalMode;
use crate::operations::prelude::*;
use crate::operations::replication::save_key;

/// The guards, and likewise the writes, that the keys of one txn may take. The ids of that many
/// keys also fit into one audit parameter.
pub(super) const COST_PER_TXN_MAX: usize = 48;
/// The marker, the key, and its old and new scheduled action.
const RELEASE_COST: usize = 4;

#[derive(Debug)]
struct ReleaseKeys {
    markers: Vec<RecordId>,
}

impl Request {
    /// The request that releases the next keys. `None` under the mode `require`, and if no key
    /// waits.
    ///
    /// # Errors
    /// [`DecideError`] if the mode cannot be read.
    pub fn release_keys(view: &dyn View) -> Result<Option<Self>, DecideError> {
        let mut markers = view.children(&marker_set(true), None, COST_PER_TXN_MAX / RELEASE_COST);
        if markers.is_empty() || read_settings(view)?.mode == JournalMode::Require {
            return Ok(None);
        }
        let mut cost = 0;
        markers.retain(|marker| {
            cost += release_cost(marked_key(*marker));
            cost <= COST_PER_TXN_MAX
        });
        Ok(Some(Self::internal(RequestKind::Scheduled(Box::new(ReleaseKeys { markers })))))
    }
}

impl Operation for ReleaseKeys {
    fn action(&self) -> Action {
        Action::ReleaseKeys
    }

    fn describe(&self, _: &mut AuditFields<'_>) {}
}

impl ReadOperation for ReleaseKeys {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        if txn.reads.journal_mode()? == JournalMode::Require {
            return Err(Refusal::Conflict.into());
        }
        let mut released = Vec::new();
        for &record in &self.markers {
            let Some(marker) = txn.reads.marker(record)?.filter(|it| it.blocks_use) else {
                continue;
            };
            let marker = record::Unsaved { blocks_use: false, ..marker };
            txn.write_all(&[marker_write(record, &marker)]);
            release_key(txn, marked_key(record))?;
            released.push(marked_key(record));
        }
        describe_keys(txn, &released);
        Ok(Response::Done)
    }
}

pub(super) fn marked_key(marker: RecordId) -> KeyId {
    KeyId::new(*marker.id())
}

/// A key with copies may also read a link and write a task for each copy.
pub(super) fn release_cost(key: KeyId) -> usize {
    if key.is_multi_region() { COST_PER_TXN_MAX } else { RELEASE_COST }
}

/// Makes the key's unsaved versions usable, unless the key is destroyed.
pub(super) fn release_key(txn: &mut TxnBuilder<'_>, id: KeyId) -> Result<(), DecideError> {
    let Some(key) = txn.reads.key(id)?.filter(|key| key.awaits_journal()) else { return Ok(()) };
    let mut stored = key.to_stored();
    stored.release(txn.now_ms);
    save_key(txn, &key, &mut stored)
}

/// The keys are no resources of the entry, which would then show them to the auditors of each one.
pub(super) fn describe_keys(txn: &mut TxnBuilder<'_>, keys: &[KeyId]) {
    let ids: Vec<_> = keys.iter().map(KeyId::to_string).collect();
    txn.add_parameter("KeyIds", ids.join(","));
}
