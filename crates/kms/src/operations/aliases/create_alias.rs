//! CreateAlias: gives a key a new name.

use super::common::{AliasParams, check_alias_quota};
use crate::engine::reads::key_record_id;
use crate::model::key_ref::AliasName;
use crate::model::key_state::check_metadata_editable;
use crate::model::records::AliasRecord;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct CreateAlias(AliasParams);

impl CreateAlias {
    pub(crate) fn parse(request: v1::CreateAliasRequest) -> Result<Self, Refusal> {
        AliasParams::parse(&request.alias_name, &request.target_key_id).map(Self)
    }
}

impl Operation for CreateAlias {
    fn action(&self) -> Action {
        Action::CreateAlias
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.0.describe(audit);
    }
}

impl WriteOperation for CreateAlias {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let AliasParams { alias, key } = &self.0;
        txn.add_resource(txn.domain.alias_arn(alias));
        let key = txn.find_key(key)?;
        check_metadata_editable(key.state, &txn.key_arn(&key))?;
        create_alias(txn, alias, key.id)?;
        txn.mark_if_canary(&key.description);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::CreateAlias(v1::CreateAliasResponse {})
    }
}

/// Writes a new alias, if the name is free and the key is below the quota.
pub(crate) fn create_alias(
    txn: &mut TxnBuilder<'_>,
    alias: &AliasName,
    key: KeyId,
) -> Result<(), Abort> {
    if txn.reads.alias(alias)?.is_some() {
        return Err(Refusal::AliasExists { arn: txn.domain.alias_arn(alias) }.into());
    }
    check_alias_quota(txn, key)?;
    let created = AliasRecord {
        name: alias.as_str().to_owned(),
        account: txn.account(),
        key,
        created_ms: txn.now_ms,
        updated_ms: 0,
    };
    let record = txn.reads.alias_record_id(alias);
    txn.put_child(key_record_id(key), record, &created.encode());
    Ok(())
}
