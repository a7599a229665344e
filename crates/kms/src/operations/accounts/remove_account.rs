//! RemoveAccount: closes an account without keys. Its principals have left, or it has been suspended
//! for a week.
//!
//! The id and the name stay taken, because policies, grants and certificates may still contain them.
//! Its key stores go. Its other records stay, but admit nobody.

use conclave_input::time::DAY_MS;
use conclave_proto::record;
use conclave_store::Kind;

use super::common::{LiveAccount, describe_account, find_account};
use crate::model::account::suspension::suspended_since_ms;
use crate::model::refusal::account::AccountRefusal;
use crate::operations::prelude::*;
use crate::params::AccountName;

/// The time for a team to object, as for the deletion of a key.
const SUSPENSION_MS_MIN: u64 = 7 * DAY_MS;

#[derive(Debug)]
pub(crate) struct RemoveAccount {
    name: AccountName,
}

impl RemoveAccount {
    pub(crate) fn parse(request: v1::RemoveAccountRequest) -> Result<Self, Refusal> {
        Ok(Self { name: AccountName::parse(&request.name)? })
    }

    fn check(&self, txn: &mut TxnBuilder<'_>) -> Result<LiveAccount, Abort> {
        let found = find_account(txn, &self.name)?;
        let keys = txn.reads.count(found.account, Kind::Key);
        let principals = txn.reads.count(found.account, Kind::Principal);
        let is_abandoned = suspended_since_ms(&found.stored)
            .is_some_and(|since_ms| since_ms + SUSPENSION_MS_MIN <= txn.now_ms);
        if keys > 0 || principals > 0 && !is_abandoned {
            let name = found.stored.name;
            return Err(AccountRefusal::NotEmpty { name, keys, principals }.into());
        }
        Ok(found)
    }
}

impl Operation for RemoveAccount {
    fn action(&self) -> Action {
        Action::RemoveAccount
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_account(audit, &self.name);
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        self.check(txn).map(drop)
    }
}

impl WriteOperation for RemoveAccount {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let LiveAccount { account, stored } = self.check(txn)?;
        txn.add_affected_account(account);
        // Nobody else could delete them, and the nodes would keep their PINs.
        if txn.reads.has(Feature::KeyStores)? {
            for store in txn.reads.key_stores_of(account)? {
                txn.delete(store.id.record());
            }
        }
        txn.put_account(&record::Account { removed: true, ..stored })?;
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::RemoveAccount(v1::RemoveAccountResponse {})
    }
}
