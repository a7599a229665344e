//! CreateStoredKey: stores a given value, or a new AES key, under a parent.

use conclave_audit::parameters::{STORED_KEY_ID, STORED_KEY_NAME};
use conclave_crypto::Secret;
use conclave_proto::record::{StoredKeyDates, StoredKeyState};
use conclave_store::Kind;

use super::common::{check_name_free, find_parent};
use super::value::{decrypt_value, value_context};
use crate::model::journal::JournalMode;
use crate::model::key_ref::AliasName;
use crate::model::stored_key::{
    Attributes, STORED_KEYS_MAX, StoredKeyId, StoredKeyRecord, state_name, type_name,
};
use crate::operations::encryption::{EncryptParams, encrypt};
use crate::operations::prelude::*;
use crate::params::stored_key::{
    NewValue, StoredKeyName, parse_attributes, parse_external_id, parse_parent,
};

/// Stands for the id in the encryption context that the policies see. The real id depends on the
/// request id, and so an approval could never cover it.
const NEW_ID: &str = "new";

#[derive(Debug)]
pub(crate) struct CreateStoredKey {
    parent: KeyRef,
    value: NewValue,
    name: StoredKeyName,
    /// Empty for none.
    external_id: String,
    attributes: Attributes,
    state: StoredKeyState,
}

impl CreateStoredKey {
    pub(crate) fn parse(request: v1::CreateStoredKeyRequest) -> Result<Self, Refusal> {
        // Wrap the value first, so the bytes are wiped even if another field is invalid.
        let value = Secret::from_vec(request.value);
        Ok(Self {
            parent: parse_parent(&request.key_id)?,
            value: NewValue::parse(request.r#type, value)?,
            name: StoredKeyName::parse(request.name)?,
            external_id: parse_external_id(request.external_id)?,
            attributes: parse_attributes(request.attributes)?,
            state: match request.activate {
                true => StoredKeyState::Active,
                false => StoredKeyState::PreActive,
            },
        })
    }

    /// The id derives from the external id or the idempotency key, so a retry creates no second
    /// stored key, even after the store has forgotten the outcome of the first attempt.
    fn choose_id(&self, txn: &mut TxnBuilder<'_>, parent: KeyId) -> Result<StoredKeyId, Abort> {
        if self.external_id.is_empty() {
            let request = hex::encode(txn.idempotency_key());
            let derived = txn.keyring.name_id(Kind::StoredKey, &txn.domain.account, &request);
            return Ok(StoredKeyId::new(*derived.id()));
        }
        txn.require(Feature::MovedStoredKeys)?;
        if let Some(holder) = txn.reads.stored_key_known_as(parent, &self.external_id)? {
            let given = self.external_id.clone();
            return Err(
                StoredKeyRefusal::ExternalIdTaken { given, id: holder.id.to_string() }.into()
            );
        }
        Ok(txn.reads.derive_stored_key_id(parent, &self.external_id))
    }

    /// The record, with the value under the current version of the parent.
    fn build(
        &self,
        txn: &mut TxnBuilder<'_>,
        parent: &KeyRecord,
        id: StoredKeyId,
    ) -> Result<StoredKeyRecord, Abort> {
        let generated;
        let value = match &self.value.given {
            Some(given) => given,
            None => {
                generated = Secret::generate(self.value.value_type.bits as usize / 8, txn.entropy);
                &generated
            }
        };
        let params = EncryptParams::symmetric(self.parent.clone(), value_context(id.to_string()));
        let now_ms = txn.now_ms;
        let stored = StoredKeyRecord {
            id,
            parent: parent.id,
            value_type: self.value.value_type.clone(),
            ciphertext: encrypt(txn, self.action(), &params, value)?.ciphertext,
            state: self.state,
            dates: StoredKeyDates {
                created_ms: now_ms,
                changed_ms: now_ms,
                activated_ms: if self.state == StoredKeyState::Active { now_ms } else { 0 },
                ..StoredKeyDates::default()
            },
            name: self.name.as_str().to_owned(),
            named_ms: now_ms,
            external_id: self.external_id.clone(),
            reactivations: 0,
            attributes: self.attributes.clone(),
            // A given value waits too, because clients keep no copy of what they register.
            is_unsaved: txn.reads.journal_mode()? == JournalMode::Require,
        };
        // The ciphertext is the only copy of the value.
        match decrypt_value(txn, parent, &stored)? {
            Some(decrypted) if decrypted.ct_eq_secret(value) => Ok(stored),
            _ => Err(DecideError::RoundTrip.into()),
        }
    }
}

impl Operation for CreateStoredKey {
    fn action(&self) -> Action {
        Action::CreateStoredKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.parent);
        audit.require_action(Action::Encrypt.policy_name(), Target::Key(self.parent.clone()));
        audit.set_context(&value_context(NEW_ID.to_owned()));
        audit.put_non_empty(STORED_KEY_NAME, self.name.as_str());
        audit.put_non_empty("ExternalId", &self.external_id);
        audit.put("Type", &type_name(&self.value.value_type));
        audit.put("State", state_name(self.state));
        audit.put("Value", if self.value.given.is_some() { "given" } else { "generated" });
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        txn.require(if self.external_id.is_empty() {
            Feature::StoredKeys
        } else {
            Feature::MovedStoredKeys
        })
    }
}

impl WriteOperation for CreateStoredKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let parent = find_parent(txn, &self.parent)?;
        check_parent(txn, &parent)?;
        let id = self.choose_id(txn, parent.id)?;
        let stored = self.build(txn, &parent, id)?;
        if txn.reads.stored_key(id)?.is_some() {
            return Err(StoredKeyRefusal::Exists { id: id.to_string() }.into());
        }
        check_name_free(txn, &parent, &stored.name)?;
        if !txn.reads.has_room_for_stored_key(parent.id) {
            let arn = txn.key_arn(&parent);
            return Err(StoredKeyRefusal::Limit { arn, max: STORED_KEYS_MAX }.into());
        }
        txn.put_stored_key(None, &stored)?;
        txn.add_parameter(STORED_KEY_ID, id.to_string());
        Ok(WriteOutcome {
            item_id: id.bytes().to_vec(),
            is_unsaved: stored.is_unsaved,
            ..WriteOutcome::empty(txn.now_ms)
        })
    }

    fn response(&self, outcome: &WriteOutcome, _: &DomainInfo) -> Response {
        let Some(id) = StoredKeyId::from_stored(&outcome.item_id) else { return Response::Done };
        Response::CreateStoredKey(v1::CreateStoredKeyResponse {
            stored_key_id: id.to_string(),
            unsaved: outcome.is_unsaved,
            external_id: self.external_id.clone(),
        })
    }
}

/// Stored keys never travel to the copies of a key, and a managed key serves only its service.
fn check_parent(txn: &mut TxnBuilder<'_>, parent: &KeyRecord) -> Result<(), Abort> {
    let is_managed = |alias: &String| AliasName::service_in(alias).is_some();
    let kind = if parent.multi_region {
        "multi-region"
    } else if txn.reads.aliases_of(parent.id)?.iter().any(is_managed) {
        "managed"
    } else {
        return Ok(());
    };
    Err(StoredKeyRefusal::UnfitParent { kind }.into())
}
