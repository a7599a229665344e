//! UpdateStoredKey: changes the state, the name or one attribute, or undoes a destruction or a
//! deactivation.
//!
//! The request names the change and not its result. With the guard on the record, no change of a
//! concurrent caller is lost.

use conclave_proto::record::{StoredKeyAttribute, StoredKeyState};
use conclave_proto::v1::update_stored_key_request::Change;

use super::common::{NamedStoredKey, check_name_free, find_parent};
use crate::model::stored_key::{StoredKeyRecord, state_name};
use crate::operations::prelude::*;
use crate::params::stored_key::{StoredKeyName, parse_attribute, parse_state};

#[derive(Debug)]
pub(crate) struct UpdateStoredKey {
    named: NamedStoredKey,
    edit: StoredKeyEdit,
}

#[derive(Debug)]
enum StoredKeyEdit {
    State(StoredKeyState),
    Reactivate,
    Rename { from: StoredKeyName, to: StoredKeyName },
    AddAttribute(StoredKeyAttribute),
    AddSingleAttribute(StoredKeyAttribute),
    ModifyAttribute(StoredKeyAttribute),
    DeleteAttribute(StoredKeyAttribute),
    Undelete { name: Option<StoredKeyName> },
}

impl UpdateStoredKey {
    pub(crate) fn parse(request: v1::UpdateStoredKeyRequest) -> Result<Self, Refusal> {
        use StoredKeyEdit as Edit;
        let named = NamedStoredKey::parse(&request.key_id, &request.stored_key_id)?;
        let edit = match request.change.ok_or(Invalid::Missing { field: "change" })? {
            Change::State(state) => {
                Edit::State(parse_state(state)?.ok_or(Invalid::Missing { field: "state" })?)
            }
            Change::Reactivate(_) => Edit::Reactivate,
            Change::Rename(v1::StoredKeyRenaming { from, to }) => {
                Edit::Rename { from: StoredKeyName::parse(from)?, to: StoredKeyName::parse(to)? }
            }
            Change::AddAttribute(it) => Edit::AddAttribute(parse_attribute(it)?),
            Change::AddSingleAttribute(it) => Edit::AddSingleAttribute(parse_attribute(it)?),
            Change::ModifyAttribute(it) => Edit::ModifyAttribute(parse_attribute(it)?),
            Change::DeleteAttribute(it) => Edit::DeleteAttribute(parse_attribute(it)?),
            Change::Undelete(v1::StoredKeyUndeletion { name }) => {
                Edit::Undelete { name: name.map(StoredKeyName::parse).transpose()? }
            }
        };
        Ok(Self { named, edit })
    }
}

impl Operation for UpdateStoredKey {
    fn action(&self) -> Action {
        Action::UpdateStoredKey
    }

    /// The value of an attribute may be a secret, so the entry has only its name.
    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.named.describe(audit);
        match &self.edit {
            StoredKeyEdit::State(state) => audit.put("State", state_name(*state)),
            StoredKeyEdit::Reactivate => audit.put("Reactivate", "true"),
            StoredKeyEdit::Rename { to, .. } => audit.put("NewName", to.as_str()),
            StoredKeyEdit::AddAttribute(it) | StoredKeyEdit::AddSingleAttribute(it) => {
                audit.put("AddAttribute", &it.name);
            }
            StoredKeyEdit::ModifyAttribute(it) => audit.put("ModifyAttribute", &it.name),
            StoredKeyEdit::DeleteAttribute(it) => audit.put("DeleteAttribute", &it.name),
            StoredKeyEdit::Undelete { name } => {
                audit.put("Undelete", "true");
                if let Some(name) = name {
                    audit.put("NewName", name.as_str());
                }
            }
        }
    }
}

impl WriteOperation for UpdateStoredKey {
    /// Works in every state of the parent, so that a compromise can be noted under a disabled key.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let parent = find_parent(txn, &self.named.parent)?;
        if let StoredKeyEdit::Reactivate = self.edit {
            txn.require(Feature::MovedStoredKeys)?;
        }
        let old = match self.edit {
            StoredKeyEdit::Undelete { .. } => self.named.find_if(txn, &parent, |_| true)?,
            _ => self.named.find(txn, &parent)?,
        };
        let mut new = old.changed_at(txn.now_ms);
        let index = self.edit.apply(&mut new, txn.now_ms)?;
        if let Some(name) = new.held_name().filter(|name| old.held_name() != Some(*name)) {
            check_name_free(txn, &parent, name)?;
            new.named_ms = txn.now_ms;
        }
        txn.put_stored_key(Some(&old), &new)?;
        Ok(WriteOutcome {
            item_id: index.to_be_bytes().to_vec(),
            ..WriteOutcome::empty(txn.now_ms)
        })
    }

    fn response(&self, outcome: &WriteOutcome, _: &DomainInfo) -> Response {
        let Ok(index) = outcome.item_id.as_slice().try_into() else { return Response::Done };
        Response::UpdateStoredKey(v1::UpdateStoredKeyResponse {
            stored_key_id: self.named.id.to_string(),
            attribute_index: u32::from_be_bytes(index),
        })
    }
}

impl StoredKeyEdit {
    /// Returns the index of the attribute, or 0.
    fn apply(&self, stored: &mut StoredKeyRecord, now_ms: u64) -> Result<u32, StoredKeyRefusal> {
        let id = stored.id.to_string();
        match self {
            Self::AddAttribute(it) => return stored.attributes.add(it),
            Self::AddSingleAttribute(it) => return stored.attributes.add_single(it),
            Self::ModifyAttribute(it) => return stored.attributes.modify(it),
            Self::DeleteAttribute(it) => return stored.attributes.delete(it),
            Self::State(next) => stored.move_to(*next, now_ms)?,
            Self::Reactivate => stored.reactivate()?,
            Self::Rename { from, .. } if from.as_str() != stored.name => {
                return Err(StoredKeyRefusal::NameChanged { id });
            }
            Self::Rename { to, .. } => to.as_str().clone_into(&mut stored.name),
            Self::Undelete { .. } if !stored.is_destroyed() => {
                return Err(StoredKeyRefusal::NotDestroyed { id });
            }
            Self::Undelete { name } => {
                stored.dates.destroyed_ms = 0;
                if let Some(name) = name {
                    name.as_str().clone_into(&mut stored.name);
                }
            }
        }
        Ok(0)
    }
}
