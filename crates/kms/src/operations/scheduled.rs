//! Scheduled actions on keys: rotation, expiry of imported material, and destruction.
//!
//! No client requests these actions. Each key with a due date has one `ScheduledAction` record,
//! called `due` below, with the due time in the record's id. An action runs in three steps:
//!
//! 1. The scheduler on the Raft leader finds a record whose time has passed on the clocks of a
//!    majority of voters. A single fast clock therefore cannot destroy a key early.
//! 2. `Request::scheduled` reads the key and chooses the action.
//! 3. The server decides and commits the request like a client's request. `perform` checks again
//!    that the action is due, since a CancelKeyDeletion, for example, may have committed meanwhile.
//!
//! A key can have more stored keys and grants than one transaction can delete. The `due` record of a
//! destroyed key therefore stays until later actions have deleted them all.
//!
//! A destroyed stored key has a `due` record of its own, for its final deletion.

use conclave_audit::parameters::STORED_KEY_IDS;
use conclave_crypto::Secret;
use conclave_proto::record;
use conclave_store::{ChildSet, Kind, RecordId};
use prost::Message;

use crate::engine::context::RequestContext;
use crate::engine::reads::erasure::AWAITING;
use crate::engine::reads::{ALIASES_MAX, key_record_id, tombstone_record_id};
use crate::engine::request::{Request, RequestKind};
use crate::model::key_store::ObjectInUse;
use crate::model::period::after_days;
use crate::model::records::Rotation;
use crate::model::stored_key::StoredKeyId;
use crate::operations::import::delete_expired_material;
use crate::operations::policies::annotate_replaced_policy;
use crate::operations::prelude::*;
use crate::operations::replication::{announce_destruction, check_changeable, save_key};
use crate::operations::stored_keys::{describe_stored_key, join_ids};

/// The maximum number of grants deleted per transaction, to stay below the store's limit on writes.
const GRANTS_PER_TXN_MAX: usize = 50;
/// Likewise for stored keys, each of which takes two writes.
const STORED_KEYS_PER_TXN_MAX: usize = 30;

#[derive(Debug)]
struct ScheduledAction {
    key: KeyId,
    /// In the key's account, which need not be the account of the deciding node.
    arn: String,
    due: RecordId,
    kind: ScheduledActionKind,
    /// A time that the clocks of a majority of voters have passed.
    passed_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ScheduledActionKind {
    Rotate,
    Expire,
    Destroy,
    /// Deletes the grants of a destroyed key.
    DeleteGrants,
    /// Deletes the stored keys of a destroyed key.
    DeleteStoredKeys,
    /// Deletes a destroyed stored key.
    DeleteStoredKey(StoredKeyId),
}

impl Request {
    /// Builds the request for the scheduled action in the record `due`. Returns `None` if the view
    /// shows no due action.
    ///
    /// A majority of voters must have confirmed that their clocks have passed `passed_ms`.
    ///
    /// # Errors
    /// [`DecideError`] if the records cannot be read.
    pub fn scheduled(
        ctx: &mut RequestContext<'_>,
        due: RecordId,
        passed_ms: u64,
    ) -> Result<Option<Self>, DecideError> {
        let mut txn = TxnBuilder::new(ctx);
        if due.due_at().is_none_or(|at| at.0 > passed_ms) {
            return Ok(None);
        }
        let Some(key) = txn.reads.scheduled_key(due)? else { return Ok(None) };
        let record = txn.reads.key(key)?;
        let kind = match (txn.reads.scheduled_stored_key(due)?, &record) {
            (Some(id), Some(parent)) if is_stored_key_delayed(&mut txn, parent, id, passed_ms)? => {
                None
            }
            (Some(id), _) => Some(ScheduledActionKind::DeleteStoredKey(id)),
            (None, Some(record)) => find_due_action(&mut txn, record, passed_ms)?,
            (None, None) if txn.reads.unguarded_count_stored_keys(key) > 0 => {
                Some(ScheduledActionKind::DeleteStoredKeys)
            }
            (None, None) => Some(ScheduledActionKind::DeleteGrants),
        };
        let Some(kind) = kind else { return Ok(None) };
        let account = match record {
            Some(record) => record.account,
            None => former_account(&mut txn, key)?,
        };
        let arn = txn.domain_of(account).key_arn(key);
        let operation = ScheduledAction { key, arn, due, kind, passed_ms };
        let request = Self::internal(RequestKind::Scheduled(Box::new(operation)));
        let must_wait = request.ends_waiting_period() && txn.reads.are_clients_held();
        Ok((!must_wait).then_some(request))
    }

    /// Whether the request deletes a key or a stored key that could be brought back until now. It
    /// waits after a recovery, which may have undone the call that brought it back.
    pub fn ends_waiting_period(&self) -> bool {
        matches!(self.action(), Action::DestroyKey | Action::DeleteStoredKey)
    }
}

/// The account of a destroyed key.
fn former_account(txn: &mut TxnBuilder<'_>, key: KeyId) -> Result<Account, DecideError> {
    let stored = txn.reads.tombstone(key)?.unwrap_or_default().account;
    let record = tombstone_record_id(key);
    Account::from_stored(&stored).map_err(|it| DecideError::Record { record, source: it.into() })
}

/// The action to run now. Destruction takes priority, but waits while the key's account is suspended.
/// A rotation waits while the link to a copy is suspended.
fn find_due_action(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRecord,
    passed_ms: u64,
) -> Result<Option<ScheduledActionKind>, DecideError> {
    let is_destruction_due = txn.key_deletion_ms(key)?.is_some_and(|at_ms| at_ms <= passed_ms);
    if is_destruction_due && txn.find_suspended(key.account)?.is_none() {
        return Ok(Some(ScheduledActionKind::Destroy));
    }
    match due_action(key, passed_ms) {
        Some(ScheduledActionKind::Rotate) => match check_changeable(txn, key) {
            Ok(_) => Ok(Some(ScheduledActionKind::Rotate)),
            Err(Abort::Failed(error)) => Err(error),
            Err(_) => Ok(None),
        },
        due => Ok(due),
    }
}

/// Whether a suspension of the parent's account keeps a destroyed stored key beyond its stored date.
fn is_stored_key_delayed(
    txn: &mut TxnBuilder<'_>,
    parent: &KeyRecord,
    id: StoredKeyId,
    passed_ms: u64,
) -> Result<bool, DecideError> {
    if txn.find_suspended(parent.account)?.is_some() {
        return Ok(true);
    }
    let Some(stored) = txn.reads.stored_key(id)? else { return Ok(false) };
    Ok(txn.stored_key_deletion_ms(parent.account, &stored)?.is_some_and(|at_ms| at_ms > passed_ms))
}

/// The expiry or the rotation that is due by the key's own dates.
fn due_action(key: &KeyRecord, passed_ms: u64) -> Option<ScheduledActionKind> {
    let passed = |at_ms: u64| at_ms <= passed_ms;
    // Only imported material expires. No operation gives a generated key an expiry date, and
    // DescribeKey would not show the date. Such a date is therefore ignored, and cannot wipe the
    // material.
    let versions = key.all_versions().filter(|_| key.external);
    let mut expiries =
        versions.filter(|version| version.material.is_some()).filter_map(|it| it.valid_to_ms);
    let can_rotate = key.is_primary() && key.pending.is_none();
    match key.state {
        _ if expiries.any(passed) => Some(ScheduledActionKind::Expire),
        KeyState::Enabled if can_rotate && key.rotation.is_some_and(|it| passed(it.next_ms)) => {
            Some(ScheduledActionKind::Rotate)
        }
        _ => None,
    }
}

impl Operation for ScheduledAction {
    fn action(&self) -> Action {
        match self.kind {
            ScheduledActionKind::Rotate => Action::RotateKey,
            ScheduledActionKind::Expire => Action::DeleteExpiredKeyMaterial,
            ScheduledActionKind::Destroy => Action::DestroyKey,
            ScheduledActionKind::DeleteGrants => Action::DeleteGrantsOfDestroyedKey,
            ScheduledActionKind::DeleteStoredKeys => Action::DeleteStoredKeysOfDestroyedKey,
            ScheduledActionKind::DeleteStoredKey(_) => Action::DeleteStoredKey,
        }
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_resource(self.arn.clone());
        audit.put("ClocksPast", &self.passed_ms.to_string());
    }
}

impl ReadOperation for ScheduledAction {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let not_due = || Abort::from(Refusal::NotDue { arn: self.arn.clone() });
        // An earlier transaction may have deleted or moved the record.
        if txn.reads.scheduled_key(self.due)? != Some(self.key) {
            return Err(not_due());
        }
        let key = txn.reads.key(self.key)?;
        match (self.kind, key.as_deref()) {
            (ScheduledActionKind::DeleteGrants, None) => delete_grants(txn, self.key, self.due)?,
            (ScheduledActionKind::DeleteStoredKeys, None) => {
                delete_stored_keys(txn, self.key, self.due)?;
            }
            (ScheduledActionKind::DeleteStoredKey(id), Some(parent))
                if is_stored_key_delayed(txn, parent, id, self.passed_ms)? =>
            {
                return Err(not_due());
            }
            (ScheduledActionKind::DeleteStoredKey(id), _) => {
                let due_ms = self.due.due_at().map(|at| at.0);
                let stored = txn.reads.stored_key(id)?.filter(|it| it.deletion_ms() == due_ms);
                let stored = stored.ok_or_else(not_due)?;
                describe_stored_key(txn, &stored);
                txn.delete_stored_key(&stored);
            }
            (kind, Some(key)) if Some(kind) == find_due_action(txn, key, self.passed_ms)? => {
                match kind {
                    ScheduledActionKind::Rotate => rotate(txn, key)?,
                    ScheduledActionKind::Expire => {
                        let mut stored = key.to_stored();
                        delete_expired_material(&mut stored, self.passed_ms);
                        save_key(txn, key, &mut stored)?;
                    }
                    ScheduledActionKind::Destroy => destroy(txn, key, self.due)?,
                    _ => return Err(not_due()),
                }
            }
            _ => return Err(not_due()),
        }
        Ok(Response::Done)
    }
}

fn rotate(txn: &mut TxnBuilder<'_>, key: &KeyRecord) -> Result<(), Abort> {
    let mut stored = key.to_stored();
    let next = txn.generate_version(&stored)?;
    stored.start_rotation(next, Rotation::Automatic, txn.now_ms);
    if let Some(rotation) = &mut stored.rotation {
        rotation.next_ms = after_days(txn.now_ms, rotation.period_days);
    }
    Ok(save_key(txn, key, &mut stored)?)
}

/// Deletes the key, the aliases and the policy, and writes a tombstone, the lasting record of the
/// destruction. Later transactions delete the stored keys and the grants.
fn destroy(txn: &mut TxnBuilder<'_>, key: &KeyRecord, due: RecordId) -> Result<(), Abort> {
    if let Some(copies) = &key.copies {
        for copy in copies.other_copies().filter(|_| copies.is_primary()) {
            // A link was added again during the waiting period.
            if txn.reads.counts(copy)? {
                save_key(txn, key, &mut key.to_stored())?;
                txn.keep_writes_after_refusal();
                let arn = txn.key_arn(key);
                return Err(LinkRefusal::PendingReplicaDeletion { arn }.into());
            }
        }
        announce_destruction(txn, key.id, copies)?;
    }
    annotate_replaced_policy(txn, key)?;
    let record = key_record_id(key.id);
    txn.delete_key(key)?;
    for (kind, limit) in [(Kind::Alias, ALIASES_MAX as usize), (Kind::KeyPolicy, 1)] {
        for child in txn.reads.children(ChildSet::new(record, kind), limit) {
            txn.delete(child);
        }
    }
    if txn.reads.has(Feature::MovedStoredKeys)? {
        let last_change = txn.reads.last_change_id(key.id);
        if txn.reads.guard(last_change).is_some() {
            txn.delete(last_change);
        }
    }
    let mut tombstone = record::Tombstone {
        key_id: key.id.bytes().to_vec(),
        account: key.account.to_stored(),
        destroyed_ms: txn.now_ms,
        domain_key: txn.keyring.domain_key_epoch(),
        copy_ids: key.copies.iter().flat_map(|it| it.used_ids()).map(|id| id.0).collect(),
        objects: key.objects().iter().map(ObjectInUse::to_stored).collect(),
        ..record::Tombstone::default()
    };
    if txn.reads.has(Feature::Erasure)? {
        tombstone.created_ms = Some(key.created_ms);
        tombstone.was_replicated = key.copies.is_some();
        tombstone.was_imported = key.external || key.transit.is_some();
        let tombstone = Secret::from_vec(tombstone.encode_to_vec());
        txn.put_child(AWAITING.parent, tombstone_record_id(key.id), &tombstone);
    } else {
        txn.put_message(tombstone_record_id(key.id), &tombstone);
    }
    // A key that is pending deletion gets no stored key, so the guard on the key suffices.
    if !has_grants(txn, key.id) && txn.reads.unguarded_count_stored_keys(key.id) == 0 {
        txn.delete(due);
    }
    Ok(())
}

fn has_grants(txn: &mut TxnBuilder<'_>, key: KeyId) -> bool {
    !txn.reads.children(ChildSet::new(key_record_id(key), Kind::Grant), 1).is_empty()
}

/// Deletes a batch of stored keys. Their values have been unreadable since the end of the key.
fn delete_stored_keys(txn: &mut TxnBuilder<'_>, key: KeyId, due: RecordId) -> Result<(), Abort> {
    let mut page = txn.reads.unguarded_stored_keys(key, None, STORED_KEYS_PER_TXN_MAX + 1);
    if page.len() <= STORED_KEYS_PER_TXN_MAX && !has_grants(txn, key) {
        txn.delete(due);
    }
    page.truncate(STORED_KEYS_PER_TXN_MAX);
    for id in &page {
        if let Some(stored) = txn.reads.stored_key(*id)? {
            txn.delete_stored_key(&stored);
        }
    }
    txn.add_parameter(STORED_KEY_IDS, join_ids(&page));
    Ok(())
}

/// Deletes a batch of grants. A destroyed key gets no new grants, so the batches come to an end.
fn delete_grants(txn: &mut TxnBuilder<'_>, key: KeyId, due: RecordId) -> Result<(), Abort> {
    let grants = ChildSet::new(key_record_id(key), Kind::Grant);
    let page = txn.reads.children(grants, GRANTS_PER_TXN_MAX + 1);
    // The record ends with the last grant, because a new replica may take the key's place then.
    if page.len() <= GRANTS_PER_TXN_MAX {
        txn.delete(due);
    }
    for grant in page.into_iter().take(GRANTS_PER_TXN_MAX) {
        txn.delete(grant);
    }
    Ok(())
}
