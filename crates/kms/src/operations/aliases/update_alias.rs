//! UpdateAlias: points an alias to a different key.

use super::common::{AliasParams, check_alias_quota, find_alias};
use crate::engine::reads::key_record_id;
use crate::model::key_state::check_metadata_editable;
use crate::model::records::AliasRecord;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct UpdateAlias(AliasParams);

impl UpdateAlias {
    pub(crate) fn parse(request: v1::UpdateAliasRequest) -> Result<Self, Refusal> {
        AliasParams::parse(&request.alias_name, &request.target_key_id).map(Self)
    }
}

impl Operation for UpdateAlias {
    fn action(&self) -> Action {
        Action::UpdateAlias
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.0.describe(audit);
        audit.require(Target::KeyOfAlias(self.0.alias.clone()));
    }
}

impl WriteOperation for UpdateAlias {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let AliasParams { alias, key } = &self.0;
        let (record, stored) = find_alias(txn, alias)?;
        let key = txn.find_key(key)?;
        let arn = txn.key_arn(&key);
        check_metadata_editable(key.state, &arn)?;
        // The old key only loses a name, so any state is acceptable.
        let old = txn.reads.key(stored.key)?;
        txn.add_key_resource(stored.key);
        if let Some(old) = old.filter(|old| type_of(old) != type_of(&key)) {
            let (new, old) = (type_of(&key), type_of(&old));
            let alias = txn.domain.alias_arn(alias);
            return Err(Refusal::AliasTypeMismatch { alias, key: arn, new, old }.into());
        }
        // Skip a write without changes. Encrypting the record anew changes its digest, so every
        // concurrent request that read the alias would have to run again.
        if stored.key != key.id {
            check_alias_quota(txn, key.id)?;
            let moved = AliasRecord {
                name: stored.name.clone(),
                account: stored.account,
                key: key.id,
                created_ms: stored.created_ms,
                updated_ms: txn.now_ms,
            };
            txn.put_child(key_record_id(key.id), record, &moved.encode());
            txn.mark_if_canary(&key.description);
        }
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::UpdateAlias(v1::UpdateAliasResponse {})
    }
}

/// The type and usage of a key. Users of an alias rely on both.
fn type_of(key: &KeyRecord) -> String {
    format!("{} {}", key.spec.kind(), key.usage.name())
}
