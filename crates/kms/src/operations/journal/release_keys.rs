//! ReleaseKeys: ends the wait of unsaved keys, after the operators have lowered the mode, or a
//! recovery has found the keys in the repository. The keys stay marked, and the repository is not needed.

use conclave_proto::record;
use conclave_store::{RecordId, View};

use super::marked_record::{COST_PER_TXN_MAX, MarkedRecord, RELEASE_COST, describe_marked};
use crate::engine::reads::journal::{marker_set, marker_write, read_marker, read_settings};
use crate::engine::request::{Request, RequestKind};
use crate::model::journal::JournalMode;
use crate::operations::prelude::*;

#[derive(Debug)]
struct ReleaseKeys {
    markers: Vec<RecordId>,
    /// Whether the material is known to be saved, so that the mode does not matter.
    is_saved: bool,
}

impl Request {
    /// The request that releases the next keys. `None` under the mode `require`, and if no key
    /// waits.
    ///
    /// # Errors
    /// [`DecideError`] if the mode or a marker cannot be read.
    pub fn release_keys(view: &dyn View) -> Result<Option<Self>, DecideError> {
        let blocked = view.children(&marker_set(true), None, COST_PER_TXN_MAX / RELEASE_COST);
        if blocked.is_empty() || read_settings(view)?.mode == JournalMode::Require {
            return Ok(None);
        }
        let mut cost = 0;
        let mut markers = Vec::new();
        for record in blocked {
            let marked = read_marker(view, record)?.and_then(|it| MarkedRecord::of(record, &it));
            cost += marked.map_or(RELEASE_COST, MarkedRecord::release_cost);
            markers.extend((cost <= COST_PER_TXN_MAX).then_some(record));
        }
        Ok(Some(Self::internal(RequestKind::Scheduled(Box::new(ReleaseKeys {
            markers,
            is_saved: false,
        })))))
    }

    /// The request that releases the key of `marker`, whose material a recovery has found saved.
    pub fn release_saved_key(marker: RecordId) -> Self {
        Self::internal(RequestKind::Scheduled(Box::new(ReleaseKeys {
            markers: vec![marker],
            is_saved: true,
        })))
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
        if !self.is_saved && txn.reads.journal_mode()? == JournalMode::Require {
            return Err(Refusal::Conflict.into());
        }
        let mut released = Vec::new();
        for &record in &self.markers {
            let Some(marker) = txn.reads.marker(record)?.filter(|it| it.blocks_use) else {
                continue;
            };
            let marker = record::Unsaved { blocks_use: false, ..marker };
            txn.write_all(&[marker_write(record, &marker)]);
            if let Some(marked) = MarkedRecord::of(record, &marker) {
                marked.release(txn)?;
                released.push(marked);
            }
        }
        describe_marked(txn, &released);
        Ok(Response::Done)
    }
}
