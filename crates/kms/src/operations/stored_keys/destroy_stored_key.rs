//! DestroyStoredKey: hides a stored key, frees its name, and schedules its deletion.

use super::common::{NamedStoredKey, find_parent};
use crate::model::stored_key::deletion_ms_after;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct DestroyStoredKey {
    named: NamedStoredKey,
}

impl DestroyStoredKey {
    pub(crate) fn parse(request: v1::DestroyStoredKeyRequest) -> Result<Self, Refusal> {
        Ok(Self { named: NamedStoredKey::parse(&request.key_id, &request.stored_key_id)? })
    }
}

impl Operation for DestroyStoredKey {
    fn action(&self) -> Action {
        Action::DestroyStoredKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.named.describe(audit);
    }
}

impl WriteOperation for DestroyStoredKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let parent = find_parent(txn, &self.named.parent)?;
        let old = self.named.find(txn, &parent)?;
        let mut new = old.changed_at(txn.now_ms);
        new.destroy(txn.now_ms)?;
        txn.put_stored_key(Some(&old), &new)?;
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, outcome: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::DestroyStoredKey(v1::DestroyStoredKeyResponse {
            stored_key_id: self.named.id.to_string(),
            deletion_date_ms: deletion_ms_after(outcome.now_ms),
        })
    }
}
