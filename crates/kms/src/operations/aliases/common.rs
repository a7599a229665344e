//! Parameters and lookups shared by the alias operations.

use std::sync::Arc;

use conclave_audit::parameters::TARGET_KEY_ID;
use conclave_store::RecordId;

use crate::engine::reads::ALIASES_MAX;
use crate::model::key_ref::AliasName;
use crate::model::records::AliasRecord;
use crate::operations::prelude::*;

/// The parameters of CreateAlias and UpdateAlias.
#[derive(Debug)]
pub(super) struct AliasParams {
    pub(super) alias: AliasName,
    pub(super) key: KeyRef,
}

impl AliasParams {
    pub(super) fn parse(alias: &str, key: &str) -> Result<Self, Refusal> {
        let alias = AliasName::parse(alias)?;
        let key = KeyRef::parse_optional(key)?.ok_or(Invalid::Missing { field: "targetKeyId" })?;
        if key.is_alias() {
            return Err(Invalid::AliasToAlias.into());
        }
        Ok(Self { alias, key })
    }

    pub(super) fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_alias(&self.alias);
        audit.add_key(&self.key);
        audit.put_key_arn(TARGET_KEY_ID, &self.key);
    }
}

/// Finds an alias and its record id, and adds the alias to the audit entry.
pub(super) fn find_alias(
    txn: &mut TxnBuilder<'_>,
    alias: &AliasName,
) -> Result<(RecordId, Arc<AliasRecord>), Abort> {
    let arn = txn.domain.alias_arn(alias);
    let stored = txn.reads.alias(alias)?.ok_or(Refusal::UnknownAlias { arn: arn.clone() })?;
    txn.add_resource(arn);
    Ok((txn.reads.alias_record_id(alias), stored))
}

pub(super) fn check_alias_quota(txn: &mut TxnBuilder<'_>, key: KeyId) -> Result<(), Refusal> {
    if txn.reads.has_room_for_alias(key) {
        return Ok(());
    }
    Err(Refusal::AliasLimit { arn: txn.domain.key_arn(key), max: ALIASES_MAX })
}
