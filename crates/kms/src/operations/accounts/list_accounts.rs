//! ListAccounts: returns a page of the further accounts, after a ReadIndex.

use conclave_policy::AccountId;
use conclave_store::Kind;

use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct ListAccounts {
    limit: PageLimit,
    after: Option<AccountId>,
}

impl ListAccounts {
    pub(crate) fn parse(request: v1::ListAccountsRequest) -> Result<Self, Refusal> {
        let after = match request.marker.as_str() {
            "" => None,
            marker => Some(AccountId::parse(marker).ok_or(Refusal::InvalidMarker)?),
        };
        Ok(Self { limit: PageLimit::parse(request.limit, 100, 1000)?, after })
    }
}

impl Operation for ListAccounts {
    fn action(&self) -> Action {
        Action::ListAccounts
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("Limit", &self.limit.get().to_string());
    }
}

impl ReadOperation for ListAccounts {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let index = txn.reads.unguarded_accounts()?;
        let mut ids = index.live_ids().filter(|id| Some(*id) > self.after);
        let mut accounts = Vec::new();
        for id in ids.by_ref().take(self.limit.get()) {
            let Some(stored) = txn.unguarded(|txn| txn.reads.account(id))? else { continue };
            accounts.push(v1::AccountInfo {
                id: stored.id.clone(),
                name: stored.name.clone(),
                keys_max: stored.keys_max,
                keys: txn.reads.unguarded_count(Account::Further(id), Kind::Key),
                principals: txn.reads.unguarded_count(Account::Further(id), Kind::Principal),
                created_ms: stored.created_ms,
            });
        }
        let truncated = ids.next().is_some();
        let next_marker = accounts.last().filter(|_| truncated).map(|last| last.id.clone());
        Ok(Response::ListAccounts(v1::ListAccountsResponse { accounts, next_marker, truncated }))
    }
}
