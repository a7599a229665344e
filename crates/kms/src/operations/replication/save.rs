//! The only way to write a key that may have copies: draws the consequences of an edit, and writes
//! the tasks.

use std::collections::{BTreeMap, BTreeSet};

use conclave_proto::record;

use super::pins::find_binding_rules;
use super::tasks::put_task;
use crate::model::period::after_days;
use crate::model::records::{EditableKey, Rotation};
use crate::model::replication::{Bug, CopyId, KeyCopy, Link, SharedState};
use crate::operations::prelude::*;

/// The exceptions to the rule that a change of the shared state goes to all task targets.
#[derive(Default)]
pub(super) struct Audience<'a> {
    /// Copies that get a task in any case.
    pub(super) also: Vec<KeyCopy>,
    /// A copy and its state. The copy needs no task if our state ends up equal.
    pub(super) informed: Option<(CopyId, &'a SharedState)>,
    /// A new replica in this domain.
    pub(super) create: Option<(&'a str, &'a record::NewReplica)>,
}

/// Writes a local edit of `key`. `stored` may change further: a rotation may complete, and a
/// deletion may have to wait for the replicas.
pub(crate) fn save_key(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRecord,
    stored: &mut EditableKey,
) -> Result<(), DecideError> {
    let Some(copies) = &key.copies else {
        return txn.put_key(stored);
    };
    let (old, mut audience) = (key.to_stored(), Audience::default());
    let (before, after) = (old.shared_state().content, stored.shared_state().content);
    let has_pending = |key: &EditableKey| key.pending.iter().any(|it| !it.material.is_empty());
    if before != after {
        assert!(copies.is_primary(), "only the primary changes the shared state");
        stored.copies_mut().header.raise_serial();
        if before.pending != after.pending {
            stored.copies_mut().confirmed.clear();
        }
    } else if !copies.is_primary() && has_pending(&old) != has_pending(stored) {
        audience.also.push(copies.header.primary_copy().clone());
    }
    if key.state == KeyState::PendingReplicaDeletion && stored.state != old.state {
        // The answers drop the lost replicas.
        audience.also.extend(copies.awaited_copies().cloned());
        stored.copies_mut().awaited.clear();
    }
    store_copy(txn, Some(&old), stored, audience).map(drop)
}

/// Writes a primary that this domain does not have yet.
pub(crate) fn save_new_key(
    txn: &mut TxnBuilder<'_>,
    stored: &mut EditableKey,
) -> Result<(), DecideError> {
    store_copy(txn, None, stored, Audience::default()).map(drop)
}

/// Writes a key with copies unless the key is unchanged, and returns the domains that got a task.
pub(super) fn store_copy(
    txn: &mut TxnBuilder<'_>,
    old: Option<&EditableKey>,
    stored: &mut EditableKey,
    audience: Audience<'_>,
) -> Result<BTreeSet<String>, DecideError> {
    if stored.copies().is_primary() {
        settle(txn, stored)?;
    }
    if let Some(before) = old.and_then(|old| old.copies.as_ref()) {
        stored.copies_mut().note_lost_domains(before, &txn.domain.name);
    }
    let (id, after) = (stored.key_id(), stored.shared_state());
    let mut targets = BTreeMap::new();
    targets.extend(audience.also.into_iter().map(|copy| (copy.domain.clone(), copy)));
    if old.is_none_or(|old| old.copies.is_none() || old.shared_state() != after) {
        let lags = |copy: &&KeyCopy| audience.informed != Some((copy.id, &after));
        // A primary that steps down tells its replicas itself. A restore may make its successor
        // forget them, and they would then wait for news for ever.
        let led = old.and_then(|old| old.copies.as_ref()).filter(|before| before.is_primary());
        let followers = led.into_iter().flat_map(|before| before.other_copies());
        let followers = followers.filter(|copy| after.header.lists(copy));
        let lagging = stored.copies().task_targets().chain(followers).filter(lags);
        targets.extend(lagging.map(|copy| (copy.domain.clone(), copy.clone())));
    }
    let mut told = BTreeSet::new();
    for (domain, target) in targets {
        // The header of a detached copy may list another copy in our own domain.
        if domain != txn.domain.name && txn.reads.counts(&target)? {
            let create = audience.create.filter(|(name, _)| *name == domain);
            put_task(txn, id, &target, create.map(|(_, replica)| replica.clone()))?;
            told.insert(domain);
        }
    }
    match old {
        None => txn.put_new_key(id, stored)?,
        Some(old) if **old != **stored || old.copies != stored.copies => txn.put_key(stored)?,
        Some(_) => {}
    }
    Ok(told)
}

/// Does what the primary has waited for: attaches the names of pinning rules, completes a rotation,
/// makes up for the rotations that a merge has undone, and starts or stops the waiting period of a deletion.
fn settle(txn: &mut TxnBuilder<'_>, stored: &mut EditableKey) -> Result<(), DecideError> {
    for rule in find_binding_rules(txn, stored)? {
        stored.copies_mut().add_pin(rule.name());
    }
    let (mut has_replicas, mut is_confirmed) = (false, true);
    for copy in stored.copies().other_copies() {
        if txn.reads.counts(copy)? {
            has_replicas = true;
            let is_skipped = Bug::SuspendedCopySkipped.is_active()
                && !txn.reads.link(&copy.domain)?.is_some_and(|link| link.is_usable());
            is_confirmed &= is_skipped || stored.copies().confirmed.contains(&copy.id);
        }
    }
    // Imported material waits for RotateKeyOnDemand.
    if !stored.external {
        let versions_before = stored.versions();
        if is_confirmed {
            complete_rotation(txn, stored);
        }
        repeat_undone_rotations(txn, stored, has_replicas)?;
        if stored.versions() > versions_before {
            txn.add_parameter("NewVersion", stored.versions().to_string());
        }
    }
    match (stored.state(), has_replicas) {
        (record::KeyState::PendingDeletion, true) => {
            stored.set_state(KeyState::PendingReplicaDeletion);
        }
        (record::KeyState::PendingReplicaDeletion, false) => {
            let deletion_ms = after_days(txn.now_ms, stored.deletion_days);
            stored.set_state(KeyState::PendingDeletion { deletion_ms });
            txn.add_parameter("DeletionDate", deletion_ms.to_string());
        }
        _ => {}
    }
    Ok(())
}

/// Makes the pending version current, if there is one and it does not wait for the journal.
fn complete_rotation(txn: &TxnBuilder<'_>, stored: &mut EditableKey) {
    let Some(next) = stored.pending.take_if(|next| !next.unsaved) else { return };
    stored.push_version(record::BackingKey { rotated_ms: txn.now_ms, ..next });
    stored.copies_mut().confirmed.clear();
    stored.copies_mut().header.raise_serial();
}

/// Rotates until the key has as many versions as a second primary had, which may have retired any
/// version below, and until the last version is not from the journal. A rotation may wait for the
/// replicas or the journal, and then its completion starts the next.
fn repeat_undone_rotations(
    txn: &mut TxnBuilder<'_>,
    stored: &mut EditableKey,
    has_replicas: bool,
) -> Result<(), DecideError> {
    let is_due = |key: &EditableKey| {
        key.pending.is_none() && (key.lacks_rotations() || key.ends_with_restored_version())
    };
    if !is_due(stored) || Bug::NoRotationAfterMerge.is_active() {
        return Ok(());
    }
    txn.add_parameter("RotationAfterMerge", "true".to_owned());
    while is_due(stored) {
        // Only such keys can have extra versions.
        let next = txn.generate_version(stored)?;
        stored.start_rotation(next, Rotation::Automatic, txn.now_ms);
        stored.copies_mut().confirmed.clear();
        stored.copies_mut().header.raise_serial();
        if !has_replicas {
            complete_rotation(txn, stored);
        }
    }
    Ok(())
}

/// Checks that we may change the shared state now, and returns the counting copies with their
/// links. While a link is suspended, the other side may know a newer state.
pub(crate) fn check_changeable(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRecord,
) -> Result<Vec<(KeyCopy, Link)>, Abort> {
    check_not_updating(txn, key)?;
    if let Some(copies) = key.copies.as_ref().filter(|copies| !copies.is_primary()) {
        let (arn, name) = (txn.key_arn(key), copies.header.primary_copy().domain.clone());
        return Err(LinkRefusal::Replica { arn, name }.into());
    }
    let mut counting = Vec::new();
    for copy in key.copies.iter().flat_map(|copies| copies.other_copies()) {
        let Some(link) = txn.reads.link(&copy.domain)? else {
            let (own, name) = (txn.domain.name.clone(), copy.domain.clone());
            return Err(LinkRefusal::UnlinkedCopy { own, name }.into());
        };
        if link.counts(copy) {
            link.check_usable(txn.domain)?;
            counting.push((copy.clone(), link));
        }
    }
    Ok(counting)
}

/// Refuses a key that has named a new primary, which has not answered yet.
pub(crate) fn check_not_updating(txn: &TxnBuilder<'_>, key: &KeyRecord) -> Result<(), LinkRefusal> {
    if key.copies.as_ref().is_some_and(|copies| copies.is_handing_over) {
        return Err(LinkRefusal::Updating { arn: txn.key_arn(key) });
    }
    Ok(())
}
