//! UpdateAccount: changes the quota of a further account.

use conclave_proto::record;
use conclave_store::Kind;

use super::common::{LiveAccount, describe_account, find_account, require_room_for_quota};
use crate::model::refusal::account::AccountRefusal;
use crate::operations::prelude::*;
use crate::params::AccountName;

#[derive(Debug)]
pub(crate) struct UpdateAccount {
    name: AccountName,
    keys_max: u32,
}

impl UpdateAccount {
    pub(crate) fn parse(request: v1::UpdateAccountRequest) -> Result<Self, Refusal> {
        Ok(Self { name: AccountName::parse(&request.name)?, keys_max: request.keys_max })
    }

    /// A quota below the account's keys would let the other accounts overfill the domain.
    fn check(&self, txn: &mut TxnBuilder<'_>) -> Result<LiveAccount, Abort> {
        let found = find_account(txn, &self.name)?;
        require_room_for_quota(txn, found.stored.keys_max, self.keys_max)?;
        if !txn.reads.has_fewer(found.account, Kind::Key, self.keys_max.saturating_add(1)) {
            let keys = txn.reads.unguarded_count(found.account, Kind::Key);
            return Err(AccountRefusal::QuotaTooSmall { name: found.stored.name, keys }.into());
        }
        Ok(found)
    }
}

impl Operation for UpdateAccount {
    fn action(&self) -> Action {
        Action::UpdateAccount
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_account(audit, &self.name);
        audit.put("KeysMax", &self.keys_max.to_string());
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        self.check(txn).map(drop)
    }
}

impl WriteOperation for UpdateAccount {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let LiveAccount { account, stored } = self.check(txn)?;
        txn.add_affected_account(account);
        txn.add_parameter("PreviousKeysMax", stored.keys_max.to_string());
        txn.put_account(&record::Account { keys_max: self.keys_max, ..stored })?;
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::UpdateAccount(v1::UpdateAccountResponse {})
    }
}
