//! GetCallerIdentity: describes the caller's principal. Terraform asks for the account in this way.

use crate::model::records::PrincipalRecord;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct GetCallerIdentity;

impl GetCallerIdentity {
    pub(crate) fn parse(_: v1::GetCallerIdentityRequest) -> Result<Self, Refusal> {
        Ok(Self)
    }
}

impl Operation for GetCallerIdentity {
    fn action(&self) -> Action {
        Action::GetCallerIdentity
    }

    fn describe(&self, _: &mut AuditFields<'_>) {}
}

impl ReadOperation for GetCallerIdentity {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let name = &txn.caller.principal;
        let (principal, arn) = match &txn.caller.session {
            Some(session) => (
                PrincipalRecord::of_subject(name, &session.content.role).into(),
                session.arn(txn.domain),
            ),
            None => (txn.own_principal()?, txn.domain.principal_arn(name)),
        };
        let accounts = txn.reads.unguarded_accounts()?;
        let further_accounts =
            if txn.account().is_first() { accounts.live_ids().count() } else { 0 };
        Ok(Response::GetCallerIdentity(v1::GetCallerIdentityResponse {
            account: txn.domain.account.clone(),
            arn,
            principal: Some(principal.info(txn.now_ms)),
            account_name: accounts.name_of(txn.account()).unwrap_or_default().to_owned(),
            further_accounts: further_accounts as u32,
        }))
    }
}
