//! The lookups and the audit parameters that the operations on stored keys share.

use std::sync::Arc;

use conclave_audit::parameters::{STORED_KEY_ID, STORED_KEY_NAME};

use crate::model::stored_key::{StoredKeyId, StoredKeyRecord};
use crate::operations::prelude::*;
use crate::params::stored_key::{StoredKeyRef, parse_parent};

/// A stored key and its parent, as a request names them.
#[derive(Debug)]
pub(super) struct NamedStoredKey {
    pub(super) parent: KeyRef,
    pub(super) id: StoredKeyRef,
}

impl NamedStoredKey {
    pub(super) fn parse(key_id: &str, stored_key_id: &str) -> Result<Self, Refusal> {
        Ok(Self { parent: parse_parent(key_id)?, id: StoredKeyRef::parse(stored_key_id) })
    }

    pub(super) fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.parent);
        audit.put(STORED_KEY_ID, &self.id.to_string());
    }

    /// Finds the stored key unless it is destroyed.
    pub(super) fn find(
        &self,
        txn: &mut TxnBuilder<'_>,
        parent: &KeyRecord,
    ) -> Result<StoredKeyRecord, Abort> {
        self.find_if(txn, parent, |stored| !stored.is_destroyed())
    }

    /// Finds the stored key, and adds its name to the audit entry. Under any other parent, it does
    /// not exist.
    pub(super) fn find_if(
        &self,
        txn: &mut TxnBuilder<'_>,
        parent: &KeyRecord,
        is_visible: fn(&StoredKeyRecord) -> bool,
    ) -> Result<StoredKeyRecord, Abort> {
        let found = self.id.id().map(|id| txn.reads.stored_key(id)).transpose()?.flatten();
        let Some(stored) = found.filter(|it| it.parent == parent.id && is_visible(it)) else {
            let arn = txn.key_arn(parent);
            return Err(StoredKeyRefusal::Unknown { arn, given: self.id.to_string() }.into());
        };
        describe_name(txn, &stored);
        Ok(stored)
    }
}

/// Finds the parent in any state.
pub(super) fn find_parent(
    txn: &mut TxnBuilder<'_>,
    parent: &KeyRef,
) -> Result<Arc<KeyRecord>, Abort> {
    txn.require(Feature::StoredKeys)?;
    txn.find_key(parent)
}

/// Refuses a name that a stored key of `parent` holds. The empty name is always free.
pub(super) fn check_name_free(
    txn: &mut TxnBuilder<'_>,
    parent: &KeyRecord,
    name: &str,
) -> Result<(), Abort> {
    if !name.is_empty() && txn.reads.holder_of_name(parent.id, name)?.is_some() {
        let arn = txn.key_arn(parent);
        return Err(StoredKeyRefusal::NameTaken { arn, name: name.to_owned() }.into());
    }
    Ok(())
}

/// Adds the id and the name to the audit entry of an action that no request has named them for.
pub(crate) fn describe_stored_key(txn: &mut TxnBuilder<'_>, stored: &StoredKeyRecord) {
    txn.add_parameter(STORED_KEY_ID, stored.id.to_string());
    describe_name(txn, stored);
}

/// The value of the audit parameter `StoredKeyIds`.
pub(crate) fn join_ids(ids: &[StoredKeyId]) -> String {
    ids.iter().map(StoredKeyId::to_string).collect::<Vec<_>>().join(",")
}

fn describe_name(txn: &mut TxnBuilder<'_>, stored: &StoredKeyRecord) {
    if !stored.name.is_empty() {
        txn.add_parameter(STORED_KEY_NAME, stored.name.clone());
    }
}
