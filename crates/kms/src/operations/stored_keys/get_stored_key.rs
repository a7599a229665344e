//! GetStoredKey: the only operation that returns the value of a stored key.

#![expect(clippy::disallowed_methods, reason = "returns the value of a stored key")]

use conclave_audit::parameters::KEY_VERSION;

use super::common::{NamedStoredKey, find_parent};
use super::value::{decrypt_value, value_context};
use crate::ciphertext::Envelope;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct GetStoredKey {
    named: NamedStoredKey,
}

impl GetStoredKey {
    pub(crate) fn parse(request: v1::GetStoredKeyRequest) -> Result<Self, Refusal> {
        Ok(Self { named: NamedStoredKey::parse(&request.key_id, &request.stored_key_id)? })
    }
}

impl Operation for GetStoredKey {
    fn action(&self) -> Action {
        Action::GetStoredKey
    }

    /// The second action keeps each Deny of Decrypt in force, and gives nothing to `kms:Get*` alone.
    fn describe(&self, audit: &mut AuditFields<'_>) {
        let NamedStoredKey { parent, id } = &self.named;
        self.named.describe(audit);
        audit.require_action(Action::Decrypt.policy_name(), Target::Key(parent.clone()));
        audit.set_context(&value_context(id.to_string()));
    }
}

impl ReadOperation for GetStoredKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let parent = find_parent(txn, &self.named.parent)?;
        txn.use_key(&parent, KeyUsage::EncryptDecrypt, self.action())?;
        let stored = self.named.find(txn, &parent)?;
        let id = stored.id.to_string();
        if stored.is_unsaved {
            return Err(StoredKeyRefusal::Unsaved { id }.into());
        }
        if let Some(envelope) = Envelope::parse(&stored.ciphertext) {
            txn.add_parameter(KEY_VERSION, envelope.header.version.to_string());
        }
        let Some(value) = decrypt_value(txn, &parent, &stored)? else {
            return Err(StoredKeyRefusal::Undecryptable { arn: txn.key_arn(&parent), id }.into());
        };
        txn.record_read(&stored);
        Ok(Response::GetStoredKey(v1::GetStoredKeyResponse {
            metadata: Some(stored.to_metadata()),
            value: value.expose().to_vec(),
        }))
    }
}
