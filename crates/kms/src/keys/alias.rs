use std::sync::Arc;

use conclave_proto::v1;
use conclave_store::RecordId;

use crate::action::Action;
use crate::answer::WriteOutcome;
use crate::audit_entry::AuditFields;
use crate::key_ref::{AliasName, DomainInfo, KeyId, KeyRef};
use crate::keys::state::check_metadata_editable;
use crate::operation::{Operation, WriteOperation};
use crate::reads::{ALIASES_MAX, key_record_id};
use crate::records::{AliasRecord, KeyRecord};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::work::{Abort, TxnBuilder};

/// The parameters of CreateAlias and UpdateAlias.
#[derive(Debug)]
struct AliasParams {
    alias: AliasName,
    key: KeyRef,
}

impl AliasParams {
    fn parse(alias: &str, key: &str) -> Result<Self, Refusal> {
        let alias = AliasName::parse(alias)?;
        Ok(Self { alias, key: KeyRef::parse_id_field("targetKeyId", key)? })
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_alias(&self.alias);
        audit.add_key(&self.key);
        audit.put_key_arn("TargetKeyId", &self.key);
    }
}

#[derive(Debug)]
pub(crate) struct CreateAlias(AliasParams);

impl TryFrom<v1::CreateAliasRequest> for CreateAlias {
    type Error = Refusal;

    fn try_from(request: v1::CreateAliasRequest) -> Result<Self, Refusal> {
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
        check_metadata_editable(key.state, &txn.domain.key_arn(key.id))?;
        create_alias(txn, alias, key.id)?;
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        v1::CreateAliasResponse {}.into()
    }
}

#[derive(Debug)]
pub(crate) struct UpdateAlias(AliasParams);

impl TryFrom<v1::UpdateAliasRequest> for UpdateAlias {
    type Error = Refusal;

    fn try_from(request: v1::UpdateAliasRequest) -> Result<Self, Refusal> {
        AliasParams::parse(&request.alias_name, &request.target_key_id).map(Self)
    }
}

impl Operation for UpdateAlias {
    fn action(&self) -> Action {
        Action::UpdateAlias
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.0.describe(audit);
    }
}

impl WriteOperation for UpdateAlias {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let AliasParams { alias, key } = &self.0;
        let (record, stored) = find_alias(txn, alias)?;
        let key = txn.find_key(key)?;
        let arn = txn.domain.key_arn(key.id);
        check_metadata_editable(key.state, &arn)?;
        // The old key only loses a name, so any state is acceptable.
        let old = txn.reads.key(stored.key)?;
        txn.add_key_resource(stored.key);
        if let Some(old) = old.filter(|old| type_of(old) != type_of(&key)) {
            let (new, old) = (type_of(&key), type_of(&old));
            let alias = txn.domain.alias_arn(alias);
            return Err(Refusal::AliasTypeMismatch { alias, key: arn, new, old }.into());
        }
        // Skip a write without changes: a new ciphertext has a new digest, so every concurrent use
        // of the alias would conflict.
        if stored.key != key.id {
            check_alias_quota(txn, key.id)?;
            let moved = AliasRecord {
                name: stored.name.clone(),
                key: key.id,
                created_ms: stored.created_ms,
                updated_ms: txn.now_ms,
            };
            txn.put_child(key_record_id(key.id), record, &moved.encode());
        }
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        v1::UpdateAliasResponse {}.into()
    }
}

/// The type and usage of a key. Users of an alias rely on both.
fn type_of(key: &KeyRecord) -> String {
    format!("{} {}", key.spec.kind(), key.usage.name())
}

#[derive(Debug)]
pub(crate) struct DeleteAlias {
    alias: AliasName,
}

impl TryFrom<v1::DeleteAliasRequest> for DeleteAlias {
    type Error = Refusal;

    fn try_from(request: v1::DeleteAliasRequest) -> Result<Self, Refusal> {
        Ok(Self { alias: AliasName::parse(&request.alias_name)? })
    }
}

impl Operation for DeleteAlias {
    fn action(&self) -> Action {
        Action::DeleteAlias
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_alias(&self.alias);
    }
}

impl WriteOperation for DeleteAlias {
    /// The key's state does not matter, so the key is not read.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let (record, stored) = find_alias(txn, &self.alias)?;
        txn.add_key_resource(stored.key);
        txn.delete(record);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        v1::DeleteAliasResponse {}.into()
    }
}

/// Finds an alias and its record id, and adds the alias to the audit entry.
fn find_alias(
    txn: &mut TxnBuilder<'_>,
    alias: &AliasName,
) -> Result<(RecordId, Arc<AliasRecord>), Abort> {
    let arn = txn.domain.alias_arn(alias);
    let stored = txn.reads.alias(alias)?.ok_or(Refusal::UnknownAlias { arn: arn.clone() })?;
    txn.add_resource(arn);
    Ok((txn.reads.alias_record_id(alias), stored))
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
    let created =
        AliasRecord { name: alias.as_str().to_owned(), key, created_ms: txn.now_ms, updated_ms: 0 };
    let record = txn.reads.alias_record_id(alias);
    txn.put_child(key_record_id(key), record, &created.encode());
    Ok(())
}

fn check_alias_quota(txn: &mut TxnBuilder<'_>, key: KeyId) -> Result<(), Refusal> {
    if txn.reads.has_room_for_alias(key) {
        return Ok(());
    }
    Err(Refusal::AliasLimit { arn: txn.domain.key_arn(key), max: ALIASES_MAX })
}
