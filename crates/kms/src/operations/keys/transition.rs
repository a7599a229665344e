//! The shared part of all operations that change a key's state or version.

use crate::model::key_state::next_state;
use crate::model::material::Material;
use crate::model::records::{Rotation, StoredKey, VERSIONS_MAX, new_version};
use crate::operations::prelude::*;

/// The maximum number of on-demand rotations per key, as in AWS KMS.
pub const ON_DEMAND_ROTATIONS_MAX: u32 = 25;

/// Checks a transition against the key-state table and writes the changed key.
pub(crate) fn apply_transition(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRef,
    transition: Transition,
) -> Result<WriteOutcome, Abort> {
    let key = txn.find_key(key)?;
    let arn = txn.domain.key_arn(key.id);
    let state = match next_state(transition, key.state, txn.now_ms, &arn)? {
        // After a cancelled deletion, a key with missing material is pending import again.
        KeyState::Disabled if !key.has_all_material() => KeyState::PendingImport,
        state => state,
    };
    let mut stored = key.to_stored();
    stored.set_state(state);
    match transition {
        Transition::Rotate => rotate_on_demand(txn, &key, &mut stored)?,
        Transition::ScheduleDeletion(days) => stored.deletion_days = days.get(),
        Transition::Enable | Transition::Disable | Transition::CancelDeletion => {}
    }
    // Skip a write without changes. Encrypting the record anew changes its digest, so every
    // concurrent request that read the key would have to run again.
    if state != key.state || transition == Transition::Rotate {
        txn.put_key(&stored);
    }
    let versions = stored.versions();
    Ok(WriteOutcome::for_key(txn.now_ms, KeySummary { id: key.id, state, versions }))
}

/// The state of a key after a transition, for the response.
pub(crate) fn key_change(key: KeySummary, domain: &DomainInfo) -> v1::KeyChange {
    v1::KeyChange {
        key_id: key.id.to_string(),
        arn: domain.key_arn(key.id),
        key_state: key.state.name().to_owned(),
        deletion_date_ms: Some(key.state.deletion_ms()).filter(|deletion_ms| *deletion_ms != 0),
        versions: key.versions,
    }
}

/// Adds a version with generated material, or with the pending imported material.
fn rotate_on_demand(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRecord,
    stored: &mut StoredKey,
) -> Result<(), Abort> {
    if key.spec != KeySpec::SymmetricDefault {
        return Err(Refusal::NotRotatable.into());
    }
    let arn = txn.domain.key_arn(key.id);
    if key.on_demand_rotations >= ON_DEMAND_ROTATIONS_MAX || key.versions() >= VERSIONS_MAX {
        return Err(Refusal::RotationLimit { arn }.into());
    }
    let next = if key.external {
        stored.pending.take().ok_or(Refusal::NoPendingMaterial { arn })?
    } else {
        let material = Material::generate(key.spec, key.usage, txn.entropy);
        new_version(&material.map_err(DecideError::from)?, key.id, txn.now_ms)
    };
    stored.on_demand_rotations += 1;
    stored.rotate_to(next, Rotation::OnDemand, txn.now_ms);
    Ok(())
}
