//! DeletePrincipal: removes all access of a principal, the name in a client certificate.

use crate::model::principal::PrincipalName;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct DeletePrincipal {
    name: PrincipalName,
}

impl DeletePrincipal {
    pub(crate) fn parse(request: v1::DeletePrincipalRequest) -> Result<Self, Refusal> {
        Ok(Self { name: PrincipalName::parse(&request.name)? })
    }
}

impl Operation for DeletePrincipal {
    fn action(&self) -> Action {
        Action::DeletePrincipal
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_resource(format!("principal/{}", self.name.as_str()));
    }
}

impl WriteOperation for DeletePrincipal {
    /// At least one principal with the operator role always remains: the caller has the role and
    /// cannot delete itself. If two operators delete each other concurrently, the second commit
    /// fails, because a commit requires the caller's record to be unchanged.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let name = self.name.as_str();
        if name == txn.caller.principal {
            return Err(Refusal::OwnPrincipal { principal: name.to_owned() }.into());
        }
        if txn.reads.principal(name)?.is_none() {
            return Err(Refusal::UnknownPrincipal { name: name.to_owned() }.into());
        }
        txn.delete(txn.reads.principal_record_id(name));
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::DeletePrincipal(v1::DeletePrincipalResponse {})
    }
}
