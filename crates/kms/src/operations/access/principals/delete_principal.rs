//! DeletePrincipal: removes all access of a principal, the name in a client certificate. The
//! name stays taken, because key policies, grants and certificates may still contain the name.

use conclave_store::Kind;

use super::common::find_principal;
use crate::model::principal::PrincipalName;
use crate::model::records::APPROVALS_MAX;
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
    /// A principal who can manage principals always remains in an account in use, because the caller
    /// cannot delete itself. If two operators delete each other concurrently, the second commit
    /// fails, because a commit requires the caller's record to be unchanged.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let name = self.name.as_str();
        if name == txn.caller.principal && !is_last_in_account(txn) {
            return Err(Refusal::OwnPrincipal { principal: name.to_owned() }.into());
        }
        let principal = find_principal(txn, name)?;
        txn.record_departure(&principal)?;
        for approval in txn.reads.approvals_of(name, APPROVALS_MAX) {
            txn.delete(approval);
        }
        txn.put_deleted_principal(name);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::DeletePrincipal(v1::DeletePrincipalResponse {})
    }
}

/// Whether the caller is the only principal of a further account without keys. Nobody else could
/// delete it, and RemoveAccount needs an empty account.
fn is_last_in_account(txn: &mut TxnBuilder<'_>) -> bool {
    let account = txn.account();
    !account.is_first()
        && txn.reads.count(account, Kind::Principal) == 1
        && txn.reads.count(account, Kind::Key) == 0
}
