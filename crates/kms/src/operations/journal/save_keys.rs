//! SaveKeys: deletes the markers of the keys in a journal object, which the leader has read back.
//!
//! The request names each marker as it was when the object's records were read. A key with further
//! material since then has another marker, and stays marked.

use std::collections::BTreeSet;

use conclave_proto::record::{Backups, ConfirmedObject, JournalEntry, JournalRecord};
use conclave_store::{ChildSet, GuardDigest, Kind, RecordId, View, Write, public};
use prost::Message;

use super::marked_record::{COST_PER_TXN_MAX, MarkedRecord, describe_marked};
use crate::engine::reads::journal::{marker_record_id, read_marker};
use crate::engine::reads::stored_keys::stored_key_record_id;
use crate::engine::reads::{ALIASES_MAX, key_policy_record_id, key_record_id};
use crate::engine::request::{Request, RequestKind};
use crate::operations::prelude::*;

/// The limit on the markers that one journal object covers.
pub const OBJECT_KEYS_MAX: usize = 1_000;

/// The content of the next journal object, from one view.
#[derive(Debug, Default)]
pub struct UnsavedKeys {
    /// An entry for each marked key or stored key that still exists.
    pub entries: Vec<JournalEntry>,
    /// The last marker, if more may follow. Continue after it, so that every key gets its turn.
    pub next: Option<RecordId>,
    markers: Vec<SavedMarker>,
}

#[derive(Debug, Clone, Copy)]
struct SavedMarker {
    record: RecordId,
    marked: MarkedRecord,
    digest: Option<GuardDigest>,
    blocks_use: bool,
}

#[derive(Debug)]
struct SaveKeys {
    object: ConfirmedObject,
    previous: ConfirmedObject,
    markers: Vec<SavedMarker>,
}

/// Reads the marked keys after the marker `after`, as they are on the disk. Stops at
/// [`OBJECT_KEYS_MAX`] keys, or after the key that reaches `bytes_max`. Continuous backup has the
/// records among its changes, and gets only the markers.
///
/// # Errors
/// [`DecideError`] if a record cannot be read.
pub fn read_unsaved(
    view: &dyn View,
    after: Option<&RecordId>,
    bytes_max: usize,
) -> Result<UnsavedKeys, DecideError> {
    let mut unsaved = UnsavedKeys::default();
    let mut bytes = 0;
    let mut entered = BTreeSet::new();
    let page = view.list(Kind::Unsaved, after, OBJECT_KEYS_MAX);
    unsaved.next = page.get(OBJECT_KEYS_MAX - 1).copied();
    for record in page {
        let marker = read_marker(view, record)?.ok_or(DecideError::Vanished { record })?;
        let Some(marked) = MarkedRecord::of(record, &marker) else { continue };
        let digest = view.guard(&record);
        unsaved.markers.push(SavedMarker { record, marked, digest, blocks_use: marker.blocks_use });
        if Feature::ContinuousBackup.is_in(view.feature_level()) {
            continue;
        }
        for needed in records_to_save(view, marked) {
            if entered.insert(needed)
                && let Some(entry) = read_entry(view, needed)?
            {
                bytes += entry.encoded_len();
                unsaved.entries.push(entry);
            }
        }
        if bytes >= bytes_max {
            unsaved.next = Some(record);
            break;
        }
    }
    Ok(unsaved)
}

impl UnsavedKeys {
    /// Whether no key is marked.
    pub fn is_empty(&self) -> bool {
        self.markers.is_empty()
    }

    /// The requests to commit after `object` was read back. `previous` is the confirmed object that
    /// it names. If another leader has confirmed an object since, the requests are refused with
    /// [`Refusal::Conflict`], because no chain would lead to this object.
    pub fn save_requests(
        &self,
        object: &ConfirmedObject,
        previous: &ConfirmedObject,
    ) -> Vec<Request> {
        let mut groups: Vec<Vec<SavedMarker>> = Vec::new();
        let mut room = 0;
        for marker in &self.markers {
            let cost = if marker.blocks_use { marker.marked.release_cost() } else { 1 };
            match groups.last_mut() {
                Some(group) if cost <= room => group.push(*marker),
                _ => {
                    groups.push(vec![*marker]);
                    room = COST_PER_TXN_MAX;
                }
            }
            room -= cost;
        }
        if groups.is_empty() && object.chain != previous.chain {
            groups.push(Vec::new());
        }
        let request = |markers| {
            let save = SaveKeys { object: object.clone(), previous: previous.clone(), markers };
            Request::internal(RequestKind::Scheduled(Box::new(save)))
        };
        groups.into_iter().map(request).collect()
    }
}

impl Operation for SaveKeys {
    fn action(&self) -> Action {
        Action::SaveKeys
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put_non_empty("Object", &self.object.name);
        if let Some(chain) = &self.object.chain {
            audit.put("LogIndex", &chain.log_index.to_string());
        }
    }
}

impl ReadOperation for SaveKeys {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        self.confirm_object(txn)?;
        let mut saved = Vec::new();
        for marker in &self.markers {
            if txn.reads.guard(marker.record) != marker.digest {
                continue;
            }
            txn.delete(marker.record);
            if marker.blocks_use {
                marker.marked.release(txn)?;
            }
            saved.push(marker.marked);
        }
        describe_marked(txn, &saved);
        Ok(Response::Done)
    }
}

impl SaveKeys {
    fn confirm_object(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        let confirmed = txn.reads.confirmed_object()?;
        if confirmed.name == self.object.name && confirmed.chain == self.object.chain {
            return Ok(());
        }
        if confirmed != self.previous {
            return Err(Refusal::Conflict.into());
        }
        let object = ConfirmedObject { confirmed_ms: txn.now_ms, ..self.object.clone() };
        let stored = Backups { journal_object: Some(object), ..Backups::default() };
        txn.write_all(&[Write::put(public::JOURNAL_OBJECT.id, stored.encode_to_vec())]);
        Ok(())
    }
}

/// A stored key brings a marked parent along, so that no object has a value before the journal has
/// the version that decrypts it.
fn records_to_save(view: &dyn View, marked: MarkedRecord) -> Vec<RecordId> {
    match marked {
        MarkedRecord::Key(id) => vec![key_record_id(id)],
        MarkedRecord::StoredKey(id) => {
            let record = stored_key_record_id(id);
            let is_marked = |parent: &RecordId| view.digest(&marker_record_id(*parent)).is_some();
            view.parent(&record).filter(is_marked).into_iter().chain([record]).collect()
        }
    }
}

/// The entry of a key or a stored key. `None` if the record is gone.
fn read_entry(view: &dyn View, record: RecordId) -> Result<Option<JournalEntry>, DecideError> {
    if view.digest(&record).is_none() {
        return Ok(None);
    }
    let mut ids = vec![record];
    if record.kind() == Kind::Key {
        ids.push(key_policy_record_id(KeyId::new(*record.id())));
        ids.extend(view.children(&ChildSet::new(record, Kind::Alias), None, ALIASES_MAX as usize));
        ids.extend(view.parent(&record).filter(|parent| parent.kind() == Kind::Account));
    }
    let mut records = Vec::new();
    for id in ids {
        if let Some(blob) = view.blob(&id)? {
            records.push(JournalRecord { id: id.to_bytes().to_vec(), blob: blob.to_vec() });
        }
    }
    Ok(Some(JournalEntry { records }))
}
