//! DeleteAlias: removes a name from a key.

use super::common::find_alias;
use crate::model::key_ref::AliasName;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct DeleteAlias {
    alias: AliasName,
}

impl DeleteAlias {
    pub(crate) fn parse(request: v1::DeleteAliasRequest) -> Result<Self, Refusal> {
        Ok(Self { alias: AliasName::parse(&request.alias_name)? })
    }
}

impl Operation for DeleteAlias {
    fn action(&self) -> Action {
        Action::DeleteAlias
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_alias(&self.alias);
        audit.require(Target::KeyOfAlias(self.alias.clone()));
    }
}

impl WriteOperation for DeleteAlias {
    /// The key's state does not matter.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let (record, stored) = find_alias(txn, &self.alias)?;
        txn.add_key_resource(stored.key);
        txn.delete(record);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::DeleteAlias(v1::DeleteAliasResponse {})
    }
}
