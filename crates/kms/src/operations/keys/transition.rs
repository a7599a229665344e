//! The shared part of all operations that change a key's state or version.

use crate::model::key_state::CREATING;
use crate::model::key_state::next_state;
use crate::model::records::{EditableKey, Rotation};
use crate::model::spec::VERSIONS_MAX;
use crate::operations::prelude::*;
use crate::operations::replication::{
    check_changeable, check_not_updating, find_binding_rules, save_key,
};

/// The maximum number of on-demand rotations per key, as in AWS KMS.
pub const ON_DEMAND_ROTATIONS_MAX: u32 = 25;

/// Checks a transition against the key-state table and writes the changed key.
pub(crate) fn apply_transition(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRef,
    transition: Transition,
) -> Result<WriteOutcome, Abort> {
    let key = txn.find_key(key)?;
    let arn = txn.key_arn(&key);
    let state = match next_state(transition, key.state, txn.now_ms, &arn)? {
        // After a cancelled deletion, a key with missing material is pending import again.
        KeyState::Disabled if !key.has_all_material() => KeyState::PendingImport,
        state => state,
    };
    let mut stored = key.to_stored();
    stored.set_state(state);
    match transition {
        Transition::Rotate => rotate_on_demand(txn, &key, &mut stored)?,
        Transition::ScheduleDeletion(days) => {
            check_not_updating(txn, &key)?;
            stored.deletion_days = days.get();
        }
        Transition::Enable | Transition::Disable | Transition::CancelDeletion => {}
    }
    // Skip a write without changes. Encrypting the record anew changes its digest, so every
    // concurrent request that read the key would have to run again.
    if state != key.state || transition == Transition::Rotate {
        save_key(txn, &key, &mut stored)?;
    }
    // A primary with replicas waits for their deletion.
    let (state, versions) = (stored.key_state().unwrap_or(state), stored.versions());
    let outcome = WriteOutcome::for_key(txn.now_ms, KeySummary { id: key.id, state, versions });
    Ok(WriteOutcome { is_unsaved: key.is_creating() && state == KeyState::Enabled, ..outcome })
}

/// The state of a key after a transition, for the response.
pub(crate) fn key_change(outcome: &WriteOutcome, domain: &DomainInfo) -> Option<v1::KeyChange> {
    outcome.key.map(|key| v1::KeyChange {
        key_id: key.id.to_string(),
        arn: domain.key_arn(key.id),
        key_state: if outcome.is_unsaved { CREATING } else { key.state.name() }.to_owned(),
        deletion_date_ms: Some(key.state.deletion_ms()).filter(|deletion_ms| *deletion_ms != 0),
        versions: key.versions,
        erased_by_date_ms: None,
    })
}

/// Adds a version with generated material, or with the pending imported material.
fn rotate_on_demand(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRecord,
    stored: &mut EditableKey,
) -> Result<(), Abort> {
    if key.spec != KeySpec::SymmetricDefault {
        return Err(Refusal::NotRotatable.into());
    }
    let arn = txn.key_arn(key);
    let counting = check_changeable(txn, key)?;
    if key.pending.as_ref().is_some_and(|pending| pending.is_unsaved) {
        return Err(JournalRefusal::RotationUnsaved { arn }.into());
    }
    if key.pending.is_some() && !key.external {
        return Err(LinkRefusal::RotationInProgress { arn }.into());
    }
    if key.on_demand_rotations >= ON_DEMAND_ROTATIONS_MAX || key.versions() >= VERSIONS_MAX {
        return Err(Refusal::RotationLimit { arn }.into());
    }
    stored.on_demand_rotations += 1;
    if key.external {
        let next = stored.pending.take().filter(|pending| !pending.material.is_empty());
        let next = next.ok_or_else(|| Refusal::NoPendingMaterial { arn: arn.clone() })?;
        let mut lacking = counting.iter().map(|(copy, _)| copy);
        if let Some(copy) = lacking.find(|copy| !stored.copies().confirmed.contains(&copy.id)) {
            return Err(LinkRefusal::NotImported { arn, name: copy.domain.clone() }.into());
        }
        stored.rotate_to(next, Rotation::OnDemand, txn.now_ms);
        return Ok(());
    }
    // A version that a rule holds back would stay pending for ever.
    for (_, link) in &counting {
        for rule in find_binding_rules(txn, stored)? {
            link.check_covered_by(&rule).map_err(Refusal::from)?;
        }
    }
    let next = txn.generate_version(stored)?;
    stored.start_rotation(next, Rotation::OnDemand, txn.now_ms);
    Ok(())
}
