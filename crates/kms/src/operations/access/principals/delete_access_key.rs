//! DeleteAccessKey: deletes an access key of the caller. Operators can delete every access key of
//! their account.

use conclave_proto::record;
use conclave_store::RecordId;

use crate::engine::context::RequestContext;
use crate::engine::request::{Request, RequestKind};
use crate::model::access_key::AccessKeyId;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct DeleteAccessKey {
    id: AccessKeyId,
}

impl DeleteAccessKey {
    pub(crate) fn parse(request: v1::DeleteAccessKeyRequest) -> Result<Self, Refusal> {
        // The error does not echo the text, which may be the secret by mistake.
        let id = AccessKeyId::parse(&request.access_key_id).ok_or(Invalid::AccessKeyId)?;
        Ok(Self { id })
    }
}

impl Operation for DeleteAccessKey {
    fn action(&self) -> Action {
        Action::DeleteAccessKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("AccessKeyId", &self.id.to_string());
        audit.require(Target::AccessKey(self.id));
    }
}

impl WriteOperation for DeleteAccessKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let owner = txn.reads.principal_at(self.id.principal_record())?;
        let owner = owner.filter(|owner| owner.account == txn.account());
        let Some(owner) = owner.filter(|owner| owner.access_key(self.id).is_some()) else {
            return Err(Refusal::UnknownAccessKey { id: self.id }.into());
        };
        txn.add_resource(format!("principal/{}", owner.name));
        let mut stored = owner.to_stored();
        stored.access_keys.retain(|key| key.id != self.id.0);
        txn.put_principal(&stored);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::DeleteAccessKey(v1::DeleteAccessKeyResponse {})
    }
}

impl Request {
    /// The request that deletes all access keys in the principal's `record`, with the principal's
    /// name. `None` if the principal has no access keys.
    ///
    /// The request is part of the removal of a stolen node, and bypasses the role check. So verify
    /// the operators' approval first.
    ///
    /// # Errors
    /// [`DecideError`] if the record cannot be read.
    pub fn delete_stolen_access_keys(
        ctx: &mut RequestContext<'_>,
        record: RecordId,
    ) -> Result<Option<(String, Self)>, DecideError> {
        let principal = TxnBuilder::new(ctx).reads.principal_at(record)?;
        let Some(principal) = principal.filter(|it| !it.access_keys.is_empty()) else {
            return Ok(None);
        };
        let request = Self::internal(RequestKind::Approved(Box::new(DeleteAllAccessKeys(record))));
        Ok(Some((principal.name.clone(), request)))
    }
}

/// See [`Request::delete_stolen_access_keys`].
#[derive(Debug)]
struct DeleteAllAccessKeys(RecordId);

impl Operation for DeleteAllAccessKeys {
    fn action(&self) -> Action {
        Action::DeleteAccessKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("AccessKeyId", "*");
    }
}

impl ReadOperation for DeleteAllAccessKeys {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        if let Some(owner) = txn.reads.principal_at(self.0)? {
            txn.add_resource(format!("principal/{}", owner.name));
            txn.add_affected_account(owner.account);
            txn.put_principal(&record::Principal { access_keys: Vec::new(), ..owner.to_stored() });
        }
        Ok(Response::Done)
    }
}
