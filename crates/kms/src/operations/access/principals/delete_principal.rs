//! DeletePrincipal: removes all access of a principal, the name in a client certificate. The
//! name stays taken, because key policies, grants and certificates may still contain the name.

use conclave_proto::record;

use super::common::find_principal;
use crate::engine::authorize::APPROVALS_MAX;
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
        audit.add_principal(self.name.as_str());
    }
}

impl WriteOperation for DeletePrincipal {
    /// A principal who can manage principals always remains, because the caller cannot delete
    /// itself. If two operators delete each other concurrently, the second commit fails, because a
    /// commit requires the caller's record to be unchanged.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let name = self.name.as_str();
        if name == txn.caller.principal {
            return Err(Refusal::OwnPrincipal { principal: name.to_owned() }.into());
        }
        find_principal(txn, name)?;
        for approval in txn.reads.approvals_of(name, APPROVALS_MAX) {
            txn.delete(approval);
        }
        txn.put_principal(&record::Principal {
            name: name.to_owned(),
            deleted: true,
            ..Default::default()
        });
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::DeletePrincipal(v1::DeletePrincipalResponse {})
    }
}
