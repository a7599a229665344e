//! ListAccounts: returns a page of the further accounts, after a ReadIndex.

use conclave_policy::AccountId;
use conclave_proto::record;
use conclave_store::Kind;

use super::common::{LiveAccount, find_account};
use super::dependencies::read_dependencies;
use crate::model::account::suspension::suspended_since_ms;
use crate::model::principal::check_name;
use crate::operations::prelude::*;
use crate::params::{AccountName, KeysThenGrants};

/// A page that searches trusts ends once its accounts have this many roles.
const SEARCHED_ROLES_MAX: u32 = 1_000;

#[derive(Debug)]
pub(crate) struct ListAccounts {
    limit: PageLimit,
    selection: AccountSelection,
}

#[derive(Debug)]
enum AccountSelection {
    All { after: Option<AccountId>, trusting_issuer: Option<String> },
    Dependencies(AccountName, KeysThenGrants),
}

impl ListAccounts {
    pub(crate) fn parse(request: v1::ListAccountsRequest) -> Result<Self, Refusal> {
        let limit = PageLimit::parse(request.limit, 100, 1000)?;
        let trusting_issuer = Some(request.trusting_issuer).filter(|name| !name.is_empty());
        if !request.dependencies_of.is_empty() {
            if trusting_issuer.is_some() {
                return Err(Refusal::unsupported("dependenciesOf with trustingIssuer"));
            }
            let name = AccountName::parse(&request.dependencies_of)?;
            let cursor = KeysThenGrants::parse(Kind::Key, &request.marker)?;
            return Ok(Self { limit, selection: AccountSelection::Dependencies(name, cursor) });
        }
        if let Some(name) = &trusting_issuer {
            check_name("issuer", name)?;
        }
        let after = match request.marker.as_str() {
            "" => None,
            marker => Some(AccountId::parse(marker).ok_or(Refusal::InvalidMarker)?),
        };
        Ok(Self { limit, selection: AccountSelection::All { after, trusting_issuer } })
    }

    fn read_page(
        &self,
        txn: &TxnBuilder<'_>,
        after: Option<AccountId>,
        trusting_issuer: Option<&str>,
    ) -> Result<(Vec<v1::AccountInfo>, Option<String>), DecideError> {
        let index = txn.reads.unguarded_accounts()?;
        let mut ids = index.live_ids().filter(|id| Some(*id) > after);
        let mut accounts = Vec::new();
        let mut searched_roles = 0;
        let mut last = None;
        for id in ids.by_ref().take(self.limit.get()) {
            last = Some(id);
            let account = Account::Further(id);
            let mut reads = txn.reads.unguarded_copy_in(account);
            let mut is_wanted = true;
            if let Some(issuer) = trusting_issuer {
                is_wanted = reads.unguarded_has_trust_of(issuer)?;
                searched_roles += reads.unguarded_count(account, Kind::Role);
            }
            if is_wanted && let Some(stored) = reads.account(id)? {
                accounts.push(account_info(txn, account, &stored));
            }
            if searched_roles >= SEARCHED_ROLES_MAX {
                break;
            }
        }
        Ok((accounts, ids.next().and(last).map(|id| id.to_string())))
    }
}

impl Operation for ListAccounts {
    fn action(&self) -> Action {
        Action::ListAccounts
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("Limit", &self.limit.get().to_string());
        match &self.selection {
            AccountSelection::All { trusting_issuer, .. } => audit
                .put_non_empty("TrustingIssuer", trusting_issuer.as_deref().unwrap_or_default()),
            AccountSelection::Dependencies(name, _) => audit.put("DependenciesOf", name.as_str()),
        }
    }
}

impl ReadOperation for ListAccounts {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let (accounts, next_marker) = match &self.selection {
            AccountSelection::All { after, trusting_issuer } => {
                self.read_page(txn, *after, trusting_issuer.as_deref())?
            }
            AccountSelection::Dependencies(name, cursor) => {
                let LiveAccount { account, stored } = find_account(txn, name)?;
                txn.add_affected_account(account);
                let (dependencies, next_marker) = read_dependencies(*cursor, txn, account)?;
                (
                    vec![v1::AccountInfo { dependencies, ..account_info(txn, account, &stored) }],
                    next_marker,
                )
            }
        };
        let truncated = next_marker.is_some();
        Ok(Response::ListAccounts(v1::ListAccountsResponse { accounts, next_marker, truncated }))
    }
}

fn account_info(
    txn: &TxnBuilder<'_>,
    account: Account,
    stored: &record::Account,
) -> v1::AccountInfo {
    v1::AccountInfo {
        id: stored.id.clone(),
        name: stored.name.clone(),
        keys_max: stored.keys_max,
        keys: txn.reads.unguarded_count(account, Kind::Key),
        principals: txn.reads.unguarded_count(account, Kind::Principal),
        created_ms: stored.created_ms,
        suspended_ms: suspended_since_ms(stored).unwrap_or(0),
        dependencies: Vec::new(),
    }
}
