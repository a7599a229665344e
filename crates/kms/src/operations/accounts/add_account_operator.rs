//! AddAccountOperator: repairs an account that has lost its operators.
//!
//! The name must be new. An existing principal may have credentials already, so its promotion would
//! give somebody the account without the CA.

use super::common::{describe_account, describe_operators, find_account, put_operator};
use crate::model::principal::PrincipalName;
use crate::model::refusal::account::AccountRefusal;
use crate::operations::prelude::*;
use crate::params::AccountName;

#[derive(Debug)]
pub(crate) struct AddAccountOperator {
    name: AccountName,
    operator: PrincipalName,
}

impl AddAccountOperator {
    pub(crate) fn parse(request: v1::AddAccountOperatorRequest) -> Result<Self, Refusal> {
        let name = AccountName::parse(&request.name)?;
        Ok(Self { operator: name.parse_principal(&request.operator)?, name })
    }

    /// The limit on principals does not apply, so that a full account can be repaired too.
    fn check(&self, txn: &mut TxnBuilder<'_>) -> Result<Account, Abort> {
        let account = find_account(txn, &self.name)?.account;
        let name = self.operator.as_str();
        match txn.reads.guard(txn.reads.principal_record_id(name)) {
            None => Ok(account),
            Some(_) => Err(AccountRefusal::OperatorNotNew { name: name.to_owned() }.into()),
        }
    }
}

impl Operation for AddAccountOperator {
    fn action(&self) -> Action {
        Action::AddAccountOperator
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_account(audit, &self.name);
        describe_operators(audit, std::slice::from_ref(&self.operator));
    }

    fn is_never_for_one_person(&self, txn: &mut TxnBuilder<'_>) -> Result<bool, Abort> {
        Ok(txn.reads.requires_marks()?)
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        self.check(txn).map(drop)
    }
}

impl WriteOperation for AddAccountOperator {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let account = self.check(txn)?;
        txn.add_affected_account(account);
        put_operator(txn, account, &self.operator)?;
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::AddAccountOperator(v1::AddAccountOperatorResponse {})
    }
}
