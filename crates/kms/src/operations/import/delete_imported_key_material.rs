//! DeleteImportedKeyMaterial: wipes imported material. Expiry has the same effect.
//!
//! The key's version stays, with the material id, so the same material can be imported again.
//! *Pending* material, which was imported for the next rotation, is removed completely. If the key
//! has copies, only a deletion at the primary does so, and then in all copies.

use conclave_proto::record;
use zeroize::Zeroize;

use super::checks::check_external;
use super::import_key_material::visible_material_id;
use crate::model::records::EditableKey;
use crate::operations::prelude::*;
use crate::operations::replication::save_key;
use crate::params::MaterialIdText;

#[derive(Debug)]
pub(crate) struct DeleteImportedKeyMaterial {
    key: KeyRef,
    /// `None` selects the current material.
    material_id: Option<MaterialIdText>,
}

impl DeleteImportedKeyMaterial {
    pub(crate) fn parse(request: v1::DeleteImportedKeyMaterialRequest) -> Result<Self, Refusal> {
        let material_id = MaterialIdText::parse_optional(&request.key_material_id)?;
        Ok(Self { key: KeyRef::parse_id(&request.key_id)?, material_id })
    }
}

impl Operation for DeleteImportedKeyMaterial {
    fn action(&self) -> Action {
        Action::DeleteImportedKeyMaterial
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put_non_empty(
            "KeyMaterialId",
            self.material_id.as_ref().map_or("", MaterialIdText::as_str),
        );
    }
}

impl WriteOperation for DeleteImportedKeyMaterial {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let key = txn.find_key(&self.key)?;
        let arn = txn.key_arn(&key);
        check_external(&key, &arn)?;
        let id = match &self.material_id {
            None => key.newest().map(|(_, current)| current.id),
            Some(requested) => {
                let mut known = key.all_versions().map(|known| known.id);
                let known = known.find(|id| hex::encode(id) == requested.as_str());
                let unknown =
                    || Refusal::UnknownKeyMaterial { arn, id: requested.as_str().to_owned() };
                Some(known.ok_or_else(unknown)?)
            }
        };
        let mut stored = key.to_stored();
        // Skip the write if the material is already gone. A write would force every concurrent
        // request that read the key to run again.
        let is_selected = |known: &record::BackingKey| id.is_some_and(|id| known.id == id);
        if delete_material(&mut stored, key.is_primary(), is_selected) {
            save_key(txn, &key, &mut stored)?;
        }
        let state = stored.key_state().unwrap_or(key.state);
        let outcome = WriteOutcome::for_key(
            txn.now_ms,
            KeySummary { id: key.id, state, versions: stored.versions() },
        );
        Ok(WriteOutcome {
            item_id: id.map(|id| visible_material_id(key.spec, id)).unwrap_or_default(),
            ..outcome
        })
    }

    fn response(&self, outcome: &WriteOutcome, domain: &DomainInfo) -> Response {
        Response::DeleteImportedKeyMaterial(v1::DeleteImportedKeyMaterialResponse {
            key_id: outcome.key.map(|key| domain.key_arn(key.id)).unwrap_or_default(),
            key_material_id: Some(hex::encode(&outcome.item_id)).filter(|id| !id.is_empty()),
        })
    }
}

/// Wipes all material expired at `now_ms`, and returns whether the key changed. The clocks of a
/// majority of voters must have passed `now_ms`, so that a single fast clock cannot wipe material
/// early.
pub(crate) fn delete_expired_material(stored: &mut EditableKey, now_ms: u64) -> bool {
    delete_material(stored, stored.copies.is_none(), |known| {
        known.valid_to_ms.is_some_and(|valid_to_ms| valid_to_ms <= now_ms)
    })
}

/// Wipes the selected material, and returns whether the key changed. A key with missing material
/// becomes `PendingImport`, unless the key is pending deletion.
fn delete_material(
    stored: &mut EditableKey,
    removes_pending: bool,
    is_selected: impl Fn(&record::BackingKey) -> bool,
) -> bool {
    let mut is_changed = false;
    if let Some(mut pending) = stored.pending.take_if(|it| removes_pending && is_selected(it)) {
        pending.material.zeroize();
        is_changed = true;
    }
    for version in stored.all_versions_mut() {
        if !version.material.is_empty() && is_selected(version) {
            version.material.zeroize();
            version.valid_to_ms = None;
            is_changed = true;
        }
    }
    let state = KeyState::from_proto(stored.state, stored.deletion_ms);
    if matches!(state, Some(KeyState::Enabled | KeyState::Disabled)) && !stored.has_all_material() {
        stored.set_state(KeyState::PendingImport);
    }
    is_changed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(byte: u8, valid_to_ms: Option<u64>) -> record::BackingKey {
        record::BackingKey {
            material: vec![byte; 32],
            id: vec![byte; 32],
            valid_to_ms,
            ..Default::default()
        }
    }

    /// Material expires at the exact millisecond, and unexpired material stays. Expired pending
    /// material leaves no trace.
    #[test]
    fn expired_material_is_deleted() {
        let key = |state: KeyState| {
            let backing_keys = vec![version(1, Some(10)), version(2, None), version(3, Some(11))];
            let pending = Some(version(4, Some(10)));
            let mut key =
                EditableKey::new(record::Key { backing_keys, pending, ..Default::default() });
            key.set_state(state);
            key
        };
        let left = |key: &EditableKey| {
            key.backing_keys.iter().map(|version| !version.material.is_empty()).collect::<Vec<_>>()
        };
        let mut stored = key(KeyState::Enabled);
        assert!(!delete_expired_material(&mut stored, 9));
        assert!(stored.pending.is_some() && stored.has_all_material());

        assert!(delete_expired_material(&mut stored, 10));
        assert_eq!(left(&stored), [false, true, true]);
        assert!(stored.pending.is_none());
        assert_eq!(stored.backing_keys[0].id, [1; 32]);
        assert_eq!(stored.state, KeyState::PendingImport.to_proto() as i32);
        assert!(!delete_expired_material(&mut stored, 10));
        assert!(delete_expired_material(&mut stored, 11));
        assert_eq!(left(&stored), [false, true, false]);

        let doomed = KeyState::PendingDeletion { deletion_ms: 99 };
        let mut stored = key(doomed);
        assert!(delete_expired_material(&mut stored, 10));
        assert_eq!((stored.state, stored.deletion_ms), (doomed.to_proto() as i32, 99));
    }
}
