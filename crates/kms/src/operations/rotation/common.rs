//! Checks and updates shared by the rotation operations.

use conclave_proto::record;

use crate::model::key_state::check_usable;
use crate::model::period::RotationPeriod;
use crate::operations::prelude::*;
use crate::operations::replication::{check_changeable, save_key};

/// Sets the period of automatic rotation. `None` turns automatic rotation off.
pub(super) fn set_rotation_period(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRef,
    period: Option<RotationPeriod>,
) -> Result<WriteOutcome, Abort> {
    let key = txn.find_key(key)?;
    let arn = txn.key_arn(&key);
    // Keys with imported material rotate only on demand, to newly imported material. AWS KMS
    // reports the origin here in every state, even while the key is pending import.
    if key.external {
        return Err(Refusal::Origin { arn, origin: "EXTERNAL" }.into());
    }
    check_usable(key.state, &arn)?;
    check_rotatable(&key)?;
    check_changeable(txn, &key)?;
    let period_days = period.map(RotationPeriod::days);
    // An unchanged period keeps the date of the next rotation.
    if key.rotation.map(|rotation| rotation.period_days) != period_days {
        let mut stored = key.to_stored();
        stored.rotation = period.map(|period| record::AutomaticRotation {
            period_days: period.days(),
            next_ms: period.after(txn.now_ms),
        });
        save_key(txn, &key, &mut stored)?;
    }
    let (id, state, versions) = (key.id, key.state, key.versions());
    Ok(WriteOutcome::for_key(txn.now_ms, KeySummary { id, state, versions }))
}

/// Only symmetric encryption keys can be rotated.
pub(super) fn check_rotatable(key: &KeyRecord) -> Result<(), Refusal> {
    if key.spec == KeySpec::SymmetricDefault { Ok(()) } else { Err(Refusal::NotRotatable) }
}
